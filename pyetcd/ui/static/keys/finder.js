// The left-hand card: the key tree, the search, and the deleted keys.

import { checkbox } from "../dialog.js";
import { h, replace, write } from "../dom.js";
import { attempt, errorLine } from "../errors.js";
import { followScan } from "../follow.js";
import { fromPath, fromText, keys, toPath, toText } from "./names.js";
import { createResults } from "./results.js";
import * as v3 from "./v3.js";

const SEARCH_MILLISECONDS = 150;

const ABOUT_DELETED =
  "The most recently deleted keys. They can be restored until their history is compacted.";
// The URL suffix for a search that includes values
const VALUES = "?values";
const NO_DELETED = "There are no deleted keys that can be restored.";

export class Finder {
  #search = h("input", {
    type: "search",
    placeholder: "Search keys",
    title: "Search keys (/)",
    "aria-keyshortcuts": "/",
    "aria-label": "Search keys",
    oninput: () => this.#updateSoon(),
    onkeydown: (event) => this.#onKey(event),
  });
  #all = h("button", { "aria-pressed": true, onclick: () => this.#choose(false) }, "All keys");
  #deleted = h(
    "button",
    { "aria-pressed": false, onclick: () => this.#choose(true) },
    "Deleted keys",
  );
  #values = checkbox("Also search values", { onchange: () => this.#updateSoon() });
  #searchProblem = errorLine();
  #restoreProblem = errorLine();
  #message = h("p", { className: "muted small", role: "status" });
  #list = h("div", { className: "place" });
  #showsDeleted = false;
  // The outcome of the last restore, which is shown until the next search
  #note = "";
  #leave = new AbortController();
  #timer;

  // `onOpen(key)` is called when a search result is chosen or a key is restored. `query` is a saved value of the
  // `query` property, and `onQuery` is called whenever that changes.
  constructor({ query, onQuery, onOpen, signal }) {
    Object.assign(this, { onQuery, onOpen, signal });
    this.#values.control.checked = query.endsWith(VALUES);
    const [kind, path = ""] = query.replace(VALUES, "").slice(1).split("=");
    this.#search.value = toText(fromPath(path));
    this.#press(kind === "deleted");
    const tabs = h("div", { className: "tabs" }, this.#all, this.#deleted);
    const problems = [this.#searchProblem, this.#restoreProblem];
    const parts = [this.#search, this.#values, tabs, ...problems, this.#message, this.#list];
    this.element = h("section", { className: "card finder" }, ...parts);
  }

  // The URL suffix that reproduces this search, or "" for the tree
  get query() {
    const path = toPath(fromText(this.#search.value));
    const values = path && this.#values.control.checked ? VALUES : "";
    if (this.#showsDeleted) return `?deleted=${path}${values}`;
    return path && `?search=${path}${values}`;
  }

  showTree(tree) {
    this.tree = tree;
    this.update();
  }

  // Draws the tree, or searches again and keeps the results up to date.
  update() {
    this.#leave.abort();
    this.#leave = new AbortController();
    const signal = AbortSignal.any([this.signal, this.#leave.signal]);
    const [text, deleted, values] = [this.#search.value, this.#showsDeleted, this.#values.control.checked];
    this.#values.hidden = !text;
    this.element.classList.toggle("wide", deleted || Boolean(text && values));
    if (!text && !deleted) {
      this.#message.textContent = this.#searchProblem.textContent = "";
      replace(this.#list, this.tree?.element ?? "");
      return;
    }
    const onRestore = deleted ? (deletions, isCut) => this.#restore(deletions, isCut) : null;
    const results = createResults({ text, onOpen: this.onOpen, onRestore, signal });
    const read = () => v3.search(fromText(text), { deleted, values, signal });
    const draw = (rows) => {
      const hasV2Keys = this.tree?.sections.length > 1;
      const limitation = hasV2Keys && !deleted ? " The search does not cover v2 keys." : "";
      write(this.#message, describe(rows.length, text, deleted) + limitation + this.#note);
      results.show(rows);
      if (results.element.isConnected) return;
      const hadFocus = this.#list.querySelector(".list") === document.activeElement;
      this.#list.replaceChildren(results.element);
      if (hadFocus) this.#focusFirst();
    };
    // If the rows moved just before a click, it would restore the wrong key.
    const isHeld = () => Boolean(results.element.querySelector("button:hover"));
    followScan(this.#searchProblem, { read, draw, isHeld, signal });
  }

  #updateSoon() {
    this.#note = "";
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#searchAgain(), SEARCH_MILLISECONDS);
  }

  // Moves the focus from the search field to the first result.
  #onKey(event) {
    if (event.key !== "ArrowDown" && event.key !== "Enter") return;
    event.preventDefault();
    this.#focusFirst();
  }

  #focusFirst() {
    this.#list.querySelector(".list")?.focus();
    this.#list.querySelector(".list")?.dispatchEvent(new KeyboardEvent("keydown", { key: "Home" }));
  }

  #searchAgain() {
    if (this.signal.aborted) return;
    this.#restoreProblem.textContent = "";
    this.onQuery();
    this.update();
  }

  #choose(showsDeleted) {
    this.#note = "";
    this.#press(showsDeleted);
    this.#searchAgain();
  }

  #press(showsDeleted) {
    this.#showsDeleted = showsDeleted;
    this.#all.setAttribute("aria-pressed", !showsDeleted);
    this.#deleted.setAttribute("aria-pressed", showsDeleted);
  }

  // With `isCut`, the search has listed only some of the keys that were deleted together.
  async #restore(deletions, isCut) {
    // New results would replace the progress message.
    this.#leave.abort();
    const [{ revision }] = deletions;
    const [text, values] = [fromText(this.#search.value), this.#values.control.checked];
    const restore = async () => {
      const total = { restored: 0, recreated: 0, leased: 0 };
      const tried = new Set();
      for (let rest = deletions; rest.length; ) {
        const counts = await v3.restore(rest.map(({ key }) => key), revision);
        for (const name in total) total[name] += counts[name];
        for (const { key } of rest) tried.add(key);
        this.#message.textContent = `Restored ${keys(total.restored)} …`;
        const rows = isCut ? await v3.search(text, { deleted: true, values, signal: this.signal }) : [];
        rest = rows.filter((row) => row.revision === revision && !row.lease && !tried.has(row.key));
      }
      this.#note = ` ${keys(total.restored)} restored.${v3.aboutLeft(total)}`;
      if (tried.size === 1) this.onOpen(deletions[0].key);
    };
    await attempt(this.#restoreProblem, restore, this.signal);
    this.update();
  }
}

function describe(number, text, deleted) {
  if (!text) return number ? ABOUT_DELETED : NO_DELETED;
  const keys = `${deleted ? "deleted " : ""}key${number > 1 ? "s" : ""}`;
  if (!number) return `No ${keys} contains “${text}”.`;
  const first = number === v3.MAX_FOUND ? "The first " : "";
  return `${first}${number.toLocaleString("en")} ${keys} with “${text}”.`;
}
