// The versions of a key, with the differences between them.

import { ask, changeButton } from "../dialog.js";
import { drawDiff } from "../diff.js";
import { h, replace } from "../dom.js";
import { ApiError, attempt, errorLine } from "../errors.js";
import { readable } from "../readable.js";
import { isLockKey } from "./leases.js";
import { drawPreviews } from "./preview.js";
import { drawValue } from "./value.js";

const SHOWN_VERSIONS = 50;
const ABOUT_ENDED_LEASE =
  "This key's lease no longer exists. Without a lease, the key stays until it is deleted. If it belongs to a" +
  " lock or an election, no one else can acquire it until then.";

export class History {
  #problem = errorLine();
  #deleted = h("div", { className: "content" });
  #list = h("div", { className: "versions" });
  #limit = SHOWN_VERSIONS;
  // The rendered versions, keyed by revision
  #items = new Map();

  // `onChange` is called after the user has restored a version.
  constructor({ source, key, signal, onChange }) {
    Object.assign(this, { source, key, signal, onChange });
    const title = h("h3", {}, "History");
    this.element = h(
      "div",
      { className: "history" },
      this.#problem,
      this.#deleted,
      title,
      this.#list,
    );
  }

  // Draws the versions, the newest one first. `revision` is that of the key, or "0" if it is deleted.
  update(revision, versions) {
    Object.assign(this, { revision, versions });
    this.element.hidden = !versions.length;
    this.#deleted.replaceChildren(...(versions[0]?.isDeletion ? this.#drawDeleted() : []));
    const known = this.#items;
    this.#items = new Map();
    // Reuse the elements, so that expanded versions stay expanded.
    for (const version of versions.slice(0, this.#limit)) {
      this.#items.set(version.revision, known.get(version.revision) ?? this.#drawVersion(version));
    }
    const showAll = () => {
      this.#limit = Infinity;
      this.update(revision, versions);
    };
    const more = h("button", { onclick: showAll }, "Show older versions");
    replace(this.#list, ...this.#items.values(), ...(versions.length > this.#limit ? [more] : []));
  }

  #drawDeleted() {
    const [deletion, last] = this.versions;
    const origin = deletion.origin && ` (${deletion.origin})`;
    const text = `This key was deleted at revision ${deletion.revision}${origin}.`;
    if (!last) return [h("p", { className: "notice" }, text)];
    const value = h("div");
    this.#attempt(async () => value.replaceChildren(drawValue((await this.#read(last)).value)));
    const button = this.#restoreButton(last, "Restore", "change primary");
    return [
      h("div", { className: "notice row" }, h("span", {}, `${text} Its last value:`), button),
      value,
    ];
  }

  #drawVersion(version) {
    const { revision, isCreation, isDeletion, origin } = version;
    const kind = isDeletion ? "deleted" : isCreation ? "created" : "changed";
    const about = h("span", { className: "muted" }, [kind, origin].filter(Boolean).join(" · "));
    const summary = h("summary", {}, h("span", {}, `Revision ${revision} `, about), drawPreviews(version));
    const change = h("div");
    const details = h("details", {}, summary, change);
    const draw = async () => {
      const before = this.versions[this.versions.findIndex((listed) => listed.revision === revision) + 1];
      const diff = h("div");
      const undo = changeButton("Undo this change", () => this.#attempt(() => this.#undo(version)), {
        className: "change undo",
      });
      const canUndo = !isDeletion && (isCreation || before !== undefined);
      const compare = async (other) => {
        const isOlder = !other || BigInt(other.revision) < BigInt(revision);
        const both = isOlder ? [other, version] : [version, other];
        diff.replaceChildren(drawDiff(...(await Promise.all(both.map((side) => this.#readText(side))))));
        // The button only undoes this revision, so show it only below the diff against the previous version.
        if (canUndo && other?.revision === before?.revision) change.append(undo);
        else undo.remove();
      };
      await compare(before);
      change.prepend(diff);
      if (this.versions.length > 2) change.prepend(this.#drawChoice(version, before, compare));
      if (isDeletion) return;
      // keys/style.css shows Undo on the newest version, and Restore on the others.
      diff.after(this.#restoreButton(version, "Restore this version", "change restore"));
    };
    details.ontoggle = () => {
      if (details.open && !change.hasChildNodes()) this.#attempt(draw);
    };
    return details;
  }

  // Lets the user compare a version with any other one.
  #drawChoice(version, before, compare) {
    const toOption = ({ revision, origin }) =>
      h("option", { value: revision }, [revision, origin].filter(Boolean).join(" · "));
    const options = this.versions.filter(({ revision }) => revision !== version.revision).map(toOption);
    if (!before) options.push(h("option", { value: "" }, "no value"));
    const select = h("select", {}, ...options);
    select.value = before?.revision ?? "";
    select.onchange = () =>
      this.#attempt(() => compare(this.versions.find(({ revision }) => revision === select.value)));
    return h("label", { className: "row small muted" }, "Compared with revision", select);
  }

  #restoreButton(version, label, className) {
    return changeButton(label, () => this.#attempt(() => this.#restore(version)), { className });
  }

  async #restore(version) {
    const { revision } = this;
    const { value, lease } = await this.#read(version);
    const write = async (ownLease) => {
      const isWritten = await this.source.write(this.key, value, revision, ownLease);
      // An attempt whose response was lost may have written it.
      this.#finish(isWritten || (await this.source.read(this.key))?.value === value);
    };
    if (revision !== "0" || !lease) return write(lease);
    if (await this.source.isLiving(lease)) {
      if (isLockKey({ key: this.key, lease })) throw new ApiError("This key would block a lock or an election.");
      return write(lease);
    }
    ask({
      title: "Restore this key without its lease?",
      content: [h("p", {}, ABOUT_ENDED_LEASE)],
      action: "Restore without lease",
      isDangerous: true,
      submit: () => write(),
    });
  }

  async #undo({ revision, isCreation }) {
    if (!isCreation) return this.#restore(this.versions[1]);
    this.#finish(await this.source.remove(this.key, revision));
  }

  #finish(isDone) {
    this.onChange();
    if (!isDone) throw new ApiError("Someone has changed this key in the meantime, so it was left alone.");
  }

  #read({ revision }) {
    // Look up `readAt` afresh, because it changes for the newest version when the key is written again.
    const { readAt } = this.versions.find((version) => version.revision === revision);
    return this.source.readAt(this.key, readAt, this.signal);
  }

  async #readText(version) {
    return !version || version.isDeletion ? "" : readable((await this.#read(version)).value).text;
  }

  #attempt(action) {
    return attempt(this.#problem, action, this.signal);
  }
}
