// The tree of folders and keys.

import { flash, h } from "../dom.js";
import { Folder } from "./folder.js";
import { List } from "./list.js";
import { toLabel } from "./names.js";

export class Tree {
  #root;
  // The pages that are visible: [folder, page]
  #visible = [];
  // The id of the key that is shown beside the tree
  #selected = "";

  // `sections` are the folders at the top: {source, title}. `onOpen(row)` is called for a chosen key or
  // folder.
  constructor(sections, { onOpen, signal }) {
    Object.assign(this, { onOpen, signal });
    this.setSections(sections);
    const drawing = {
      create: () => h("div", { className: "line", role: "treeitem" }, h("span"), h("small")),
      update: (element, row) => this.#update(element, row),
      choose: (row) => {
        if (row.isLoading) return;
        if (row.isFolder) this.#toggle(row);
        this.onOpen(row);
      },
      onDraw: () => this.#loadVisible(),
    };
    this.list = new List(this, drawing, { role: "tree", "aria-label": "Keys" });
    this.element = this.list.element;
    this.element.addEventListener("keydown", (event) => this.#onKey(event));
  }

  // Replaces the folders at the top, which closes all folders.
  setSections(sections) {
    this.sections = sections;
    const rows = sections.map(({ source, title: name }) => {
      const id = `section ${source.name}`;
      return { id, key: "", name, source, isFolder: true, isSection: true };
    });
    const all = { children: async () => ({ rows, next: "" }) };
    // A single section needs no heading.
    this.#root = new Folder(rows.length > 1 ? all : rows[0].source, { key: "", depth: -1 });
  }

  // The model interface that List uses

  get length() {
    return this.#root.length;
  }

  rows(first, last) {
    this.#visible = [];
    return this.#root.rows(first, last, (...row) => this.#visible.push(row));
  }

  // Loads the visible rows again.
  async refresh() {
    await Promise.all(this.#visible.map(([folder, page]) => folder.load(page, this.signal)));
    this.list.draw();
  }

  // Loads rows that have become visible. After an error, `refresh` retries.
  #loadVisible() {
    for (const [folder, page] of this.#visible) {
      const draw = () => this.list.draw();
      if (!page.rows && !page.loading) folder.load(page, this.signal).then(draw, () => {});
    }
  }

  // Expands the folders that contain a key, and scrolls to it. Without a key, expands the top folders.
  async reveal(source, key) {
    let folder = this.#root;
    let row;
    while (folder) {
      const found = await folder.find(source, key, this.signal);
      const { rows } = folder.pages[0];
      row = !found && key === "" && rows.length === 1 ? rows[0] : found;
      if (row?.isFolder) this.#open(row);
      folder = row?.folder;
    }
    this.list.draw();
    if (key && row) this.list.activate(this.#root.indexOf(row.id));
  }

  // Marks the key that is shown beside the tree.
  select(source, key) {
    this.#selected = source.idOf(key);
    this.list.draw();
  }

  // The folder with the keyboard focus, where a new key is likely to belong
  get place() {
    const { source, isFolder, key = "" } = this.list.active ?? {};
    return { source, folder: isFolder ? key : key.slice(0, key.lastIndexOf("/") + 1) };
  }

  #open(row) {
    row.folder ??= new Folder(row.source, row);
  }

  #toggle(row) {
    if (row.folder) row.folder = undefined;
    else this.#open(row);
    this.list.draw();
  }

  #update(element, row) {
    const [name, count] = element.children;
    const { isFolder, isSection, folder } = row;
    element.classList.toggle("folder", Boolean(isFolder));
    element.classList.toggle("section", Boolean(isSection));
    element.classList.toggle("loading", Boolean(row.isLoading));
    element.style.setProperty("--depth", row.depth);
    element.setAttribute("aria-level", row.depth + 1);
    element.setAttribute("aria-selected", row.id === this.#selected);
    if (isFolder) element.setAttribute("aria-expanded", Boolean(folder));
    name.textContent = row.isLoading ? "" : toLabel(row.name) || "(no name)";
    count.textContent = row.count ? row.count.toLocaleString("en") : "";
    if (row.changedAt && row.changedAt !== element.changedAt) flash(element);
    element.changedAt = row.changedAt;
  }

  #onKey(event) {
    const row = this.list.active;
    if (!row) return;
    if (event.key === "ArrowRight" && row.isFolder && !row.folder) {
      this.#toggle(row);
    } else if (event.key === "ArrowRight" && row.isFolder) {
      this.list.activate(this.list.activeIndex + 1);
    } else if (event.key === "ArrowLeft" && row.folder) {
      this.#toggle(row);
    } else if (event.key === "ArrowLeft" && row.parent) {
      this.list.activate(this.#root.indexOf(row.parent));
    } else {
      return;
    }
    event.preventDefault();
  }
}
