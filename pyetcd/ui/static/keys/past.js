// A folder as it was: what has changed since a moment, by whom, and the way back.

import { call } from "../api.js";
import { changeButton } from "../dialog.js";
import { h } from "../dom.js";
import { attempt, errorLine } from "../errors.js";
import { prefixRange } from "../ranges.js";
import { moment } from "../time.js";
import { drawChange } from "./change.js";
import { keys, toText } from "./names.js";
import { originOf } from "./v3.js";

const SHOWN = 100;
const LEFT_OUT = {
  LEASE_ENDED: "its lease has ended",
  IN_USE: "a running program uses it",
  LOCK: "it would block a lock or an election",
  NOT_PERMITTED: "you may not write all keys of its lease",
  CHANGED_SINCE: "it has been changed since",
};

// Returns an element that lets the user choose a moment. `onChange` is called after each change by the user.
export function drawPast({ folder, signal, onChange }) {
  const range = prefixRange(folder);
  const problem = errorLine();
  const status = h("p", { className: "muted small", role: "status" });
  const list = h("div", { className: "versions" });
  const buttons = h("div", { className: "row" });
  const input = h("input", { type: "datetime-local", step: 1, "aria-label": "Moment" });
  const show = h("button", {}, "Show what has changed since");
  const run = (action) => attempt(problem, action, signal);

  const form = h("form", { className: "row" }, input, show);
  form.onsubmit = (event) => {
    event.preventDefault();
    run(async () => compare(await find(new Date(input.value).getTime() / 1000)));
  };
  const details = h("details", {}, h("summary", {}, "Go back to a moment"));
  details.append(h("div", { className: "content" }, form, problem, status, buttons, list));
  // An hour ago, in the form of the input
  const now = new Date();
  const local = new Date(now - now.getTimezoneOffset() * 60_000 - 3_600_000);
  input.value = local.toISOString().slice(0, 19);
  return details;

  // Returns the revision at a time, or null after it has said why there is none.
  async function find(time) {
    list.replaceChildren();
    buttons.replaceChildren();
    const request = { time: String(Math.floor(time)) };
    const answer = await call("/v3/history/moment", request, { signal });
    if (answer.revision) return answer.revision;
    status.textContent = answer.first_time
      ? `The history begins on ${moment(answer.first_time)}. More is kept with a higher -auto-compaction-retention.`
      : "The times of the changes are not known yet.";
    return null;
  }

  function readDifferences(revision) {
    return call("/v3/history/compare", { ...range, from_revision: revision, limit: SHOWN }, { signal });
  }

  async function compare(revision) {
    if (!revision) return;
    const { count = 0, differences = [] } = await readDifferences(revision);
    const more = count > differences.length ? ` These are the first ${differences.length}.` : "";
    status.textContent = count
      ? `${keys(Number(count))} changed since revision ${revision}.${more}`
      : `Nothing has changed since revision ${revision}.`;
    list.replaceChildren(...differences.map(drawDifference));
    const back = changeButton("Go back", () => run(() => revert({ revision })), { className: "change primary" });
    buttons.replaceChildren(...(count ? [back] : []));
  }

  // Reverts the folder to a `revision`, or reverses `only` some revisions, and offers an undo.
  async function revert(target) {
    const answer = await call("/v3/history/revert", { ...range, ...target });
    const { put = 0, deleted = 0, header, keys: changed = [] } = answer;
    const left = changed.filter((it) => it.outcome in LEFT_OUT);
    status.textContent = `${keys(Number(put))} restored, ${keys(Number(deleted))} deleted.`;
    list.replaceChildren(
      ...left.map(({ key, outcome }) => h("p", {}, `${toText(atob(key))} was left out: ${LEFT_OUT[outcome]}.`)),
    );
    const undo = changeButton("Undo", () => run(() => revert({ only: [header.revision] })));
    buttons.replaceChildren(...(put || deleted ? [undo] : []));
    onChange();
  }
}

function drawDifference({ before, after, change = {} }) {
  const kind = !before ? "created" : !after ? "deleted" : "changed";
  const about = [kind, originOf(change)].filter(Boolean).join(" · ");
  return drawChange({ key: atob((before ?? after).key), about, before: before?.value, after: after?.value });
}
