// A virtualized list of any length. Only the visible rows exist in the DOM.

import { h } from "../dom.js";

// Browsers render nothing beyond about 17 million pixels, so longer lists scale their scroll position.
const MAX_PIXELS = 10_000_000;

let lastId = 0;

export class List {
  #elements = new Map();
  #space = h("div", { role: "presentation" });
  // The row with the keyboard focus. It has no id until it is loaded.
  #active = { id: null, index: -1 };

  // `model.length` is the number of rows, and `model.rows(first, last)` yields [index, row] for some
  // of them. `create(row)` returns the element of a row, and `update(element, row)` draws it. Rows
  // with the same `id` share an element. `choose(row)` is called for a click and for Enter, and
  // `onDraw` when other rows may have become visible. `rowPixels` is the height of a row.
  constructor(model, { create, update, choose, onDraw = () => {}, rowPixels = 30 }, properties) {
    Object.assign(this, { model, create, update, choose, onDraw, rowPixels });
    this.element = h("div", { className: "list", tabIndex: 0, ...properties }, this.#space);
    this.element.style.setProperty("--row-height", `${rowPixels}px`);
    this.element.addEventListener("scroll", () => this.draw(), { passive: true });
    this.element.addEventListener("click", (event) => this.#onClick(event));
    this.element.addEventListener("keydown", (event) => this.#onKey(event));
    new ResizeObserver(() => this.draw()).observe(this.element);
  }

  draw() {
    const { length } = this.model;
    this.#space.style.height = `${Math.min(length * this.rowPixels, MAX_PIXELS)}px`;
    const { scrollTop, clientHeight } = this.element;
    const top = scrollTop * this.#speed;
    const [first, last] = [top, top + clientHeight].map((pixels) =>
      Math.floor(pixels / this.rowPixels),
    );
    const old = this.#elements;
    this.#elements = new Map();
    let previous = null;
    for (const [index, row] of this.model.rows(first, last)) {
      const element = old.get(row.id) ?? this.#add(row, previous);
      previous = element;
      old.delete(row.id);
      this.#elements.set(row.id, element);
      element.row = row;
      element.index = index;
      element.style.transform = `translateY(${index * this.rowPixels - top + scrollTop}px)`;
      if (index === this.#active.index && !this.#active.id && !row.isLoading)
        this.#active.id = row.id;
      element.classList.toggle("active", row.id === this.#active.id);
      this.update(element, row);
    }
    for (const element of old.values()) element.remove();
    const active = this.#elements.get(this.#active.id);
    // Rows above it may have been added or removed.
    if (active) this.#active.index = active.index;
    this.element.setAttribute("aria-activedescendant", active?.id ?? "");
    this.onDraw();
  }

  // The row with the keyboard focus, or undefined if it is not visible
  get active() {
    return this.#elements.get(this.#active.id)?.row;
  }

  get activeIndex() {
    return this.#active.index;
  }

  // Moves the keyboard focus to a row, scrolling as little as possible.
  activate(index) {
    const { length } = this.model;
    if (!length) return;
    index = Math.max(0, Math.min(length - 1, index));
    const { clientHeight } = this.element;
    const [start, top] = [index * this.rowPixels, this.element.scrollTop * this.#speed];
    let wanted = Math.min(top, start);
    if (start + this.rowPixels > top + clientHeight) wanted = start + this.rowPixels - clientHeight;
    this.element.scrollTop = wanted / this.#speed;
    const [[, row]] = this.model.rows(index, index);
    this.#active = { id: row.isLoading ? null : row.id, index };
    this.draw();
  }

  // How many pixels the rows move per pixel of scrolling
  get #speed() {
    const { clientHeight } = this.element;
    const height = this.model.length * this.rowPixels;
    return height > MAX_PIXELS ? (height - clientHeight) / (MAX_PIXELS - clientHeight) : 1;
  }

  // Inserts a row without moving the other elements, because a click on a moved element is lost.
  #add(row, previous) {
    const element = this.create(row);
    element.id = `row-${++lastId}`;
    if (previous) previous.after(element);
    else this.#space.prepend(element);
    return element;
  }

  #onClick({ target }) {
    const element = target.closest(".line");
    if (!element || target.closest("button")) return;
    this.#active = { id: element.row.id, index: element.index };
    this.choose(element.row);
    this.draw();
  }

  #onKey(event) {
    if (event.target !== this.element) return;
    const page = Math.floor(this.element.clientHeight / this.rowPixels) - 1;
    const steps = {
      ArrowDown: 1,
      ArrowUp: -1,
      PageDown: page,
      PageUp: -page,
      Home: -Infinity,
      End: Infinity,
    };
    if (event.key in steps) this.activate(this.#active.index + steps[event.key]);
    else if (event.key === "Enter" && this.active) this.choose(this.active);
    else return;
    event.preventDefault();
  }
}
