// Reverts a folder to an earlier time or revision, after showing what has changed since then, and by whom.

import { call } from "../api.js";
import { h } from "../dom.js";
import { prefixRange } from "../ranges.js";
import { moment } from "../time.js";
import { BulkChange, SHOWN } from "./bulk.js";
import { keys } from "./names.js";
import { currentRevision, originOf } from "./v3.js";

// Returns an element that lets the user choose a time. `onChange` is called after each change by the user.
export function drawPast({ folder, signal, onChange }) {
  const bulk = new BulkChange({ onChange, signal });
  const input = h("input", { type: "datetime-local", step: 1, required: true, "aria-label": "Time" });
  const form = h("form", { className: "row", oninput: () => bulk.clear() }, input, h("button", {}, "Preview revert"));
  form.onsubmit = (event) => {
    event.preventDefault();
    bulk.preview(() => plan(new Date(input.value).getTime() / 1000));
  };
  // Default to one hour ago, in the input's format.
  const now = new Date();
  const local = new Date(now - now.getTimezoneOffset() * 60_000 - 3_600_000);
  input.value = local.toISOString().slice(0, 19);
  const content = h("div", { className: "content" }, form, bulk.element);
  return h("details", { className: "reads-all writes-all" }, h("summary", {}, "Revert to an earlier time"), content);

  async function plan(time) {
    const response = await call("/v3/history/moment", { time: String(Math.floor(time)) }, { signal });
    const { revision, first_time: first, first_revision: oldest } = response;
    if (!revision) {
      const advice = Number(oldest) > 1 ? " To keep more, raise --auto-compaction-retention." : "";
      const summary = first
        ? `The history begins on ${moment(first)}.${advice}`
        : "The times of the changes are not known yet.";
      return { summary };
    }
    return planRevert({ folder, revision, bulk, signal });
  }
}

// Returns the plan for `bulk.preview` that reverts a folder to a revision.
export async function planRevert({ folder, revision, bulk, signal }) {
  const ask = (method, request) => call(`/v3/history/${method}`, request, { signal });
  const range = prefixRange(folder);
  const seen = await currentRevision(folder, signal);
  const { count = 0, differences = [] } = await ask("compare", { ...range, from_revision: revision, limit: SHOWN });
  if (!count) return { summary: `Nothing has changed since revision ${revision}.` };
  const request = { ...range, revision };
  const { put = 0, deleted = 0, keys: outcomes } = await ask("revert", { ...request, dry_run: true });
  const guarded = { ...request, unchanged_since: seen };
  const label = labelOf(Number(put), Number(deleted));
  return {
    summary: `${keys(Number(count))} changed since revision ${revision}. A revert replaces the current values with the earlier ones.`,
    changes: differences.map(describeDifference),
    count: Number(count),
    leftOut: outcomes,
    action: put || deleted ? { label, isDangerous: true, apply: () => bulk.revert([guarded]) } : null,
    isGuarded: true,
  };
}

function labelOf(put, deleted) {
  if (!put) return `Delete ${keys(deleted)}`;
  return `Restore ${keys(put)}${deleted ? `, delete ${deleted.toLocaleString("en")}` : ""}`;
}

function describeDifference({ before, after, change = {} }) {
  const kind = !before ? "created" : !after ? "deleted" : "changed";
  const about = [kind, originOf(change)].filter(Boolean).join(" · ");
  // The API omits empty values.
  const valueOf = (kv) => kv && (kv.value ?? "");
  // Like every preview, this shows what the button will do, which is the opposite of the change.
  return { key: atob((before ?? after).key), about, before: valueOf(after), after: valueOf(before) };
}
