// The recent changes of a folder, by revision. A revert can start from each of them.

import { caller } from "../caller.js";
import { changeButton } from "../dialog.js";
import { h, replace } from "../dom.js";
import { follow } from "../follow.js";
import { openBulkChange } from "./bulk.js";
import { toLabel } from "./names.js";
import { planRevert } from "./past.js";
import { drawPreviews } from "./preview.js";
import { before, changes, currentRevision } from "./v3.js";

const [FIRST_REVISIONS, MORE_REVISIONS] = [5, 20];
// The number of keys that are shown for one revision
const SHOWN_KEYS = 8;
const READ_TOGETHER = 50;

// Returns {element, refresh}. `onOpen({key})` is called when a key is chosen, and `onChange` after a revert.
export function drawRecent({ folder, signal, onOpen, onChange }) {
  let limit = FIRST_REVISIONS;
  // What has been read: the newest `revisions` that changed the folder, up to the member's revision `last`
  let known = null;
  // The rendered revisions, keyed by their content
  let drawn = new Map();
  const revert = h("div", { className: "content reverting" });
  const list = h("ol");
  const more = h("button", { className: "link small", onclick: showMore }, "Show older changes");
  const title = h("h3", {}, "Recent changes");
  const section = h("section", { className: "content recent", "aria-label": "Recent changes", hidden: true });
  section.append(title, revert, list, more);
  const element = h("div", { className: "content" }, section);

  async function read(previous) {
    if (!caller.mayRead(folder, true)) return { revisions: [], hasMore: false };
    if (document.hidden && previous) return previous;
    const [last, wanted] = [BigInt(await currentRevision(folder, signal)), limit];
    // Searching the whole history is expensive, so later polls only search what is new. The revision goes back
    // after a failover to a member that is behind.
    const old = known?.wanted === wanted && known.last <= last ? known : { last: 0n, revisions: [], hasMore: false };
    const added = await readRevisions(old.last + 1n, last, wanted);
    const revisions = [...added.revisions, ...old.revisions];
    const hasMore = added.hasMore || old.hasMore || revisions.length > wanted;
    known = { last, wanted, revisions: revisions.slice(0, wanted), hasMore };
    return { revisions: known.revisions, hasMore };
  }

  // Returns at least `wanted` revisions if there are that many, the newest first: {changes, count, isCut}.
  async function readRevisions(first, last, wanted) {
    const revisions = [];
    while (first <= last && revisions.length < wanted) {
      const bounds = { first: String(first), last: String(last), limit: READ_TOGETHER };
      const { found, more: isCut } = await changes(folder, bounds, signal);
      const groups = [...Map.groupBy(found, ({ revision }) => revision).values()];
      // The oldest revision may be incomplete. Unless it fills the whole response, the next one starts with it.
      if (isCut && groups.length > 1) groups.pop();
      for (const group of groups) {
        const shown = group.toSorted((a, b) => (a.key < b.key ? -1 : 1)).slice(0, SHOWN_KEYS);
        revisions.push({ changes: shown, count: group.length, isCut: isCut && group.length === found.length });
      }
      if (!isCut) return { revisions, hasMore: false };
      last = BigInt(groups.at(-1)[0].revision) - 1n;
    }
    return { revisions, hasMore: first <= last };
  }

  function draw({ revisions, hasMore }) {
    const old = drawn;
    const idOf = JSON.stringify;
    drawn = new Map(revisions.map((revision) => [idOf(revision), old.get(idOf(revision)) ?? drawRevision(revision)]));
    replace(list, ...drawn.values());
    section.hidden = !revisions.length;
    more.hidden = !hasMore;
  }

  function drawRevision({ changes: shown, count, isCut }) {
    const [{ revision, origin }] = shown;
    const button = changeButton("Revert…", () => previewRevert(revision), {
      className: "change writes-all link small",
      "aria-label": `Revert to before revision ${revision}`,
    });
    const name = h("span", { className: "grow small" }, `Revision ${revision}`);
    if (origin) name.append(h("span", { className: "muted" }, ` · ${origin}`));
    const rest = isCut ? "and many more keys" : count > shown.length && `and ${count - shown.length} more`;
    const note = rest ? h("small", { className: "muted" }, rest) : "";
    return h("li", {}, h("div", { className: "row" }, name, button), ...shown.map(drawKey), note);
  }

  function drawKey(change) {
    const { key, isCreation, isDeletion } = change;
    const name = toLabel(key.slice(folder.length)) || "(no name)";
    const open = h("button", { className: "link", onclick: () => onOpen({ key }) }, name);
    const kind = isCreation || isDeletion ? h("small", { className: "muted" }, isCreation ? "new" : "deleted") : "";
    return h("div", { className: "changed" }, h("div", {}, open, " ", kind), drawPreviews(change));
  }

  async function previewRevert(revision) {
    const bulk = openBulkChange(revert, { title: `Revert to before revision ${revision}`, onChange, signal });
    await bulk.preview(() => planRevert({ folder, revision: before(revision), bulk, signal }));
    revert.scrollIntoView({ block: "nearest" });
    // Not the button that reverts, because a second Enter would press it.
    [...revert.querySelectorAll("button")].at(-1)?.focus({ preventScroll: true });
  }

  function showMore() {
    limit += MORE_REVISIONS;
    refresh();
  }

  const refresh = follow(element, { read, draw, seconds: 1, signal });
  return { element, refresh };
}
