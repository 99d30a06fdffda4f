// The steps that every bulk change shares: a preview, a button that names the effect, a report and an undo.

import { call } from "../api.js";
import { changeButton } from "../dialog.js";
import { h } from "../dom.js";
import { ApiError, attempt, errorLine } from "../errors.js";
import { change, validate } from "./batch.js";
import { drawChange } from "./change.js";
import { keys, toLabel } from "./names.js";

export const SHOWN = 100;
const OUTDATED = "Someone has changed these keys since the preview, so nothing was written. Check the new preview.";
const LEFT_OUT = {
  LEASE_ENDED: "its lease has expired",
  IN_USE: "a running program uses it",
  LOCK: "it would block a lock or an election",
  NOT_PERMITTED: "you may not write all keys of its lease",
  CHANGED_SINCE: "it has been changed since",
};

export class BulkChange {
  #problem = errorLine();
  #status = h("p", { role: "status" });
  #buttons = h("div", { className: "row" });
  #list = h("div", { className: "versions" });
  #previews = 0;

  // `onChange` is called after each change. `extras` are buttons that are always shown.
  constructor({ onChange, signal, extras = [] }) {
    Object.assign(this, { onChange, signal, extras });
    this.element = h("div", { className: "content" }, this.#problem, this.#status, this.#buttons, this.#list);
    this.clear();
  }

  // Discards the preview, including one that is still being prepared, because its inputs have changed.
  clear() {
    this.#previews += 1;
    this.#problem.textContent = "";
    this.#show("");
  }

  // Shows the plan that `prepare` resolves to:
  //   summary      a sentence about it, as a string or an element
  //   changes      [{key, about, before, after}], with values in base64; `count` is their number if some are missing
  //   leftOut      the `keys` of a revert's response, if any
  //   action       {label, isDangerous, apply}, unless there is nothing to do
  //   isGuarded    whether the member refuses the action if the plan is outdated
  async preview(prepare) {
    this.clear();
    const current = this.#previews;
    const draw = async () => {
      const plan = await prepare();
      if (current === this.#previews) this.#showPlan(plan, prepare);
    };
    await attempt(this.#problem, draw, this.signal);
  }

  #showPlan(plan, prepare) {
    const { summary, changes = [], count = changes.length, leftOut = [], action } = plan;
    const shown = changes.slice(0, SHOWN);
    const more = count > shown.length ? ` The first ${shown.length} changes are listed.` : "";
    const className = `change ${action?.isDangerous ? "danger" : "primary"}`;
    const buttons = action ? [this.#button(action.label, () => this.#apply(plan, prepare), className)] : [];
    this.#show(h("span", {}, summary, more), buttons, [...drawLeftOut(leftOut), ...shown.map(drawChange)]);
  }

  // Does exactly what the preview has shown, or shows a new preview instead.
  async #apply(shown, prepare) {
    const effectOf = ({ changes, action }) => JSON.stringify([changes, action?.label]);
    let plan = shown.isGuarded ? shown : await prepare();
    try {
      if (effectOf(plan) === effectOf(shown)) return await plan.action.apply();
    } catch (error) {
      if (!error.isOutdated) throw error;
      plan = await prepare();
    }
    this.#showPlan(plan, prepare);
    throw new ApiError(OUTDATED);
  }

  // Writes groups of changes (see batch.js), and offers to undo them, even after a failure halfway.
  // `ranges` cover the changed keys, in the order in which to undo them. `links` are shown after a success.
  // `countOf` returns as how many keys some groups are reported.
  async write(groups, { verb, ranges, links = [], countOf = (some) => some.length }) {
    const total = countOf(groups);
    const revisions = new Set();
    let [done, refused] = [0, 0];
    let doubt = "";
    await validate(groups);
    try {
      await change(groups, (written, others, revision) => {
        if (written.length) revisions.add(revision);
        done += countOf(written);
        refused += countOf(others);
        this.#status.textContent = `${keys(done)} ${verb} …`;
      });
    } catch (error) {
      if (error.mayBeApplied) doubt = ` More may have been written${done ? ", which Undo does not cover" : ""}.`;
      throw error;
    } finally {
      const count = done === total ? keys(done) : `${done.toLocaleString("en")} of ${keys(total)}`;
      const which = total > groups.length && refused > 1 ? "one of them" : "them";
      const left = refused ? ` ${keys(refused)} left out, because someone changed ${which} in the meantime.` : "";
      const undo = ranges.map((range) => ({ ...range, only: [...revisions] }));
      const buttons = done ? [this.#button("Undo", () => this.revert(undo, "Redo")), ...links] : [];
      this.#show(`${count} ${verb}.${left}${doubt}`, buttons);
      this.onChange();
    }
  }

  // Sends revert requests in order, and offers a button with `label` that reverses them.
  async revert(requests, label = "Undo") {
    const reverse = [];
    const leftOut = [];
    const revisions = [];
    let [restored, deleted, skipped] = [0, 0, 0];
    try {
      for (const request of requests) {
        const response = await call("/v3/history/revert", request);
        restored += Number(response.put ?? 0);
        deleted += Number(response.deleted ?? 0);
        skipped += Number(response.left_out ?? 0);
        leftOut.push(...(response.keys ?? []));
        if (!response.put && !response.deleted) continue;
        // Each request lists all revisions, so that the member sees both halves of a rename.
        revisions.push(response.header.revision);
        reverse.unshift({ key: request.key, range_end: request.range_end, only: revisions });
      }
    } finally {
      this.onChange();
    }
    const button = this.#button(label, () => this.revert(reverse, label === "Undo" ? "Redo" : "Undo"));
    const incomplete = skipped ? `Incomplete: ${keys(skipped)} left out. ` : "";
    const report = `${incomplete}${keys(restored)} restored, ${keys(deleted)} deleted.`;
    this.#show(report, reverse.length ? [button] : [], drawLeftOut(leftOut));
  }

  #show(status, buttons = [], items = []) {
    this.#status.replaceChildren(status);
    this.#buttons.replaceChildren(...buttons, ...this.extras);
    this.#list.replaceChildren(...items);
  }

  #button(label, action, className = "change") {
    const onclick = async () => {
      // Neither a second click nor a new preview may interfere, and closing would hide the undo.
      const controls = [...this.element.parentElement.querySelectorAll("button, input")];
      for (const control of controls) control.disabled = true;
      try {
        await attempt(this.#problem, action, this.signal);
      } finally {
        for (const control of controls) control.disabled = false;
      }
      // After an error, a second Enter must not apply a preview that the user has not read.
      if (!this.#problem.textContent) this.#buttons.firstChild?.focus();
    };
    return changeButton(label, onclick, { className });
  }
}

// Fills `place` with a titled section for a bulk change, with a `form` for any inputs. Returns the BulkChange.
export function openBulkChange(place, { title, form = "", onChange, signal }) {
  const close = h("button", { onclick: () => place.replaceChildren() }, "Close");
  const bulk = new BulkChange({ onChange, signal, extras: [close] });
  if (form) form.oninput = () => bulk.clear();
  place.replaceChildren(h("h3", {}, title), form, bulk.element);
  return bulk;
}

// Converts a change from batch.js to the form that `preview` lists.
export function describeChange({ key, before, after }) {
  const about = !after ? "deleted" : before ? "changed" : "new";
  return { key, about, before: before?.value, after: after?.value };
}

function drawLeftOut(outcomes) {
  const left = outcomes.filter(({ outcome }) => outcome in LEFT_OUT);
  const reasonOf = ({ outcome, renamed_from: old }) =>
    old ? `it has the value of ${toLabel(atob(old))}, which was not restored` : LEFT_OUT[outcome];
  const lines = left
    .slice(0, SHOWN)
    .map((omitted) => `${toLabel(atob(omitted.key))} is left out: ${reasonOf(omitted)}.`);
  if (left.length > SHOWN) lines.push("More keys are left out.");
  return lines.map((line) => h("p", {}, line));
}
