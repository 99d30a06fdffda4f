// Follows the workers that read the open key or folder, and those whose settings the user has just changed.

import { h, replace } from "../dom.js";
import { follow } from "../follow.js";
import { enclosingFolders, findFolders, readWorkers } from "./reports.js";
import { drawWorkers } from "./workers.js";

// How long workers may take to report
const REPORT_MILLISECONDS = 3000;

export class AffectedWorkers {
  #path;
  #signal;
  // The ranges {key, range_end} that were written since the last read
  #written = [];
  // The settings folders that they were in
  #changed = new Set();
  // The rendered states, keyed by their content. Reusing them keeps the expanded lists of names.
  #drawn = new Map();
  #list = h("div", { className: "content" });
  element = h("div", { className: "content affected" }, this.#list);
  // The states from reports.js, and a function that is called when they change
  states = [];
  onChange = () => {};

  // `path` is the open key or folder, or "" if there is none.
  constructor(path, signal) {
    this.#path = path;
    this.#signal = signal;
    const read = (known) => this.#read(known);
    const refresh = follow(this.element, { read, draw: (found) => this.#draw(found), seconds: 1, signal });
    const onWrite = ({ detail: ranges }) => {
      const until = performance.now() + REPORT_MILLISECONDS;
      this.#written.push(...ranges.map((range) => (range.range_end ? { ...range, until } : range)));
      // A bulk change has many transactions, and each read after one scans the keys.
      if (ranges.length === 1) refresh();
    };
    addEventListener("written", onWrite, { signal });
  }

  async #read(known = []) {
    if (document.hidden) return known;
    const written = [...this.#written];
    for (const folder of await findFolders(written, this.#signal)) this.#changed.add(folder);
    this.#written.splice(0, written.length);
    // Deleting a range can delete the reports in it too, so look again once the workers have replaced them.
    this.#written.push(...written.filter(({ until }) => until > performance.now()));
    const folders = new Set([...enclosingFolders(this.#path).reverse(), ...this.#changed]);
    const read = (folder) => readWorkers(folder, known.find(({ state }) => state.prefix === folder), this.#signal);
    return (await Promise.all([...folders].map(read))).filter(Boolean);
  }

  #draw(found) {
    const states = found.map(({ state }) => state);
    if (JSON.stringify(states) === JSON.stringify(this.states)) return;
    this.states = states;
    const draw = (state) => this.#drawn.get(JSON.stringify(state)) ?? drawWorkers(state, this.#path);
    this.#drawn = new Map(states.map((state) => [JSON.stringify(state), draw(state)]));
    replace(this.#list, ...this.#drawn.values());
    this.onChange();
  }
}
