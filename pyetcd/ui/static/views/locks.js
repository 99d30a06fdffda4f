// Locks and elections: who holds them, who is waiting, since when, and from which machine.

import { call, decode } from "../api.js";
import { caller, readCaller } from "../caller.js";
import { concealable } from "../conceal.js";
import { confirmDeletion, dangerButton } from "../dialog.js";
import { h, replace } from "../dom.js";
import { ApiError, ignoreApiError } from "../errors.js";
import { follow } from "../follow.js";
import { toLabel, toPath } from "../keys/names.js";
import { staleBanner } from "../keys/stale.js";
import * as v3 from "../keys/v3.js";
import { memberUrls } from "../settings.js";
import { duration } from "../time.js";

const EMPTY =
  "There are no active locks or elections. This view shows locks and elections of all" +
  " clients that name their keys the way etcd's own clients do.";
const ABOUT_NEXT = "The programs in the queue then move up.";
const ABOUT_DELETION = `Without a lease, this key never expires. ${ABOUT_NEXT}`;
const ABOUT_RELEASE = `${ABOUT_NEXT} Make sure that this owner has stopped, because it may not notice the loss.`;
const ABOUT_HIDDEN = "You can only see locks and elections whose keys you may read. Others may be active.";
const NONE_VISIBLE = "None of the keys that you may read belongs to a lock or an election.";

export function show(root, { signal }) {
  const cards = h("div", { className: "candidates" });
  const notice = h("p", { className: "notice", hidden: true }, ABOUT_HIDDEN);
  root.append(h("h1", {}, "Locks and elections"), staleBanner(signal), notice, cards);

  // `locks` is [[name, candidates], ...], because `follow` compares results as JSON, which cannot represent a Map.
  async function read() {
    const [user, { candidates = [] }] = await Promise.all([readCaller(signal), call("/ui/locks", {}, { signal })]);
    await completeAges(candidates, signal);
    const locks = Map.groupBy(candidates, ({ name }) => name ?? "");
    return { user, locks: [...locks].sort(([a], [b]) => (atob(a) < atob(b) ? -1 : 1)) };
  }

  function draw({ user, locks }) {
    notice.hidden = user.seesAllKeys;
    const text = user.seesAllKeys ? EMPTY : NONE_VISIBLE;
    const empty = h("section", { className: "card" }, h("p", { className: "muted" }, text));
    replace(cards, ...(locks.length ? locks.map((lock) => drawLock(lock, readAgain)) : [empty]));
  }

  const readAgain = follow(root, { read, draw, seconds: 2, signal });
}

// A member does not know the age of keys created before it started, but other members may.
async function completeAges(candidates, signal) {
  const unknown = candidates.filter(({ seconds }) => seconds === undefined);
  if (!unknown.length) return;
  const ages = new Map();
  const readFrom = async (url) => {
    try {
      const { candidates: known = [] } = await call(`${url}/ui/locks`, {}, { signal });
      for (const { key, seconds } of known) if (seconds !== undefined) ages.set(key, seconds);
    } catch (error) {
      // The member may be down.
      if (!(error instanceof ApiError)) throw error;
    }
  };
  await Promise.all(memberUrls.map(readFrom));
  for (const candidate of unknown) candidate.seconds = ages.get(candidate.key);
}

function drawLock([name, candidates], onChange) {
  const number = candidates.filter(({ state }) => state === "waits").length;
  const queue = number ? `${number.toLocaleString("en")} waiting` : "none waiting";
  const items = candidates.map((candidate) =>
    candidate.state === "blocks" ? drawBlocker(candidate, onChange) : drawCandidate(candidate, onChange),
  );
  return h(
    "section",
    { className: "card" },
    h("header", {}, h("h2", {}, toLabel(atob(name))), h("span", { className: "muted small" }, queue)),
    h("ol", { className: "items" }, ...items),
  );
}

function drawCandidate({ name, key, value, client, seconds, state }, onChange) {
  const isOwner = state === "holds";
  const machine = value
    ? h("span", {}, concealable("span", decode(value).text), client ? ` · ${client}` : "")
    : client || "unknown program";
  // A member knows when a candidate joined the queue, but not when it reached the front.
  const time = seconds !== undefined && duration(Number(seconds));
  const age = !time ? "time unknown" : isOwner ? `requested ${time} ago` : `for ${time}`;
  const kind = describeKind(key);
  const place = isOwner ? h("strong", {}, `owner${kind}`) : h("span", { className: "muted" }, `waits${kind}`);
  const release = () => deleteButton({ action: "Release", name, key, about: ABOUT_RELEASE, onChange });
  return drawPlace(place, key, machine, h("small", { className: "muted" }, age), isOwner ? release() : "");
}

// Explains why a lock can have several owners.
function describeKind(key) {
  const [, isReader, limit] = atob(key).match(/\/(?:(read)|slots(\d+))-[^/]*$/) ?? [];
  if (isReader) return " (reader)";
  return limit ? ` (limit ${limit})` : "";
}

// Renders a key that is not a candidate but blocks the queue, because it is older than one of them.
function drawBlocker({ key, lease }, onChange) {
  const remove = () => deleteButton({ action: "Delete", name: key, key, about: ABOUT_DELETION, onChange });
  const place = h("strong", { className: "bad" }, "blocks");
  const end = lease ? "until its lease expires" : "has no lease";
  return drawPlace(place, key, toLabel(atob(key)), h("small", { className: "muted" }, end), lease ? "" : remove());
}

function drawPlace(place, key, text, ...others) {
  const link = h("a", { className: "grow", href: `#/keys/${toPath(atob(key))}` }, text);
  return h("li", { className: "row" }, place, link, ...others);
}

// A button that deletes a key, which removes it from the queue.
function deleteButton({ action, name, key, about, onChange }) {
  if (!caller.mayWrite(atob(key))) return "";
  const label = `${action} ${toLabel(atob(name))}`;
  async function askToDelete() {
    const entry = await v3.read(atob(key)).catch(ignoreApiError);
    confirmDeletion({
      name: toLabel(atob(name)),
      about,
      action,
      async remove(isForced) {
        const isDeleted = await (isForced ? v3.removeAnyway(atob(key)) : v3.remove(atob(key), entry?.revision ?? "0"));
        onChange();
        return isForced || isDeleted;
      },
    });
  }
  return dangerButton(action, askToDelete, { "aria-label": label });
}
