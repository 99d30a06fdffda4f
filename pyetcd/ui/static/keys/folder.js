// The rows of a folder tree, which are loaded as they become visible.

// Pages further than this from the most recently loaded one are dropped to save memory.
const KEPT_PAGES = 25;

// An open folder. Its children are divided into pages, which are loaded when they become visible.
export class Folder {
  // `source.children` returns {rows: [{key, isFolder, ...}], next}; see v3.js.
  // `row` is the one that the user has opened.
  constructor(source, { id, key, depth }) {
    Object.assign(this, { source, id, key, depth: depth + 1 });
    // A page ends where the next one starts. `rows` is null before it is loaded.
    this.pages = [{ start: "", count: 1, rows: null, loading: null }];
  }

  // The number of rows, with those of open folders inside this one
  get length() {
    return this.pages.reduce((sum, page) => sum + lengthOf(page), 0);
  }

  // Yields [index, row] for the rows from `first` to `last`. `at` is the index of the folder's first row, and
  // `visit(folder, page)` is called for each page that overlaps the range.
  *rows(first, last, visit, at = 0) {
    for (const page of this.pages) {
      const end = at + lengthOf(page);
      if (at > last) return;
      // An empty page counts too, or it would never be loaded again.
      if (end > first || at === first) {
        visit(this, page);
        yield* this.#rowsOf(page, first, last, visit, at);
      }
      at = end;
    }
  }

  *#rowsOf(page, first, last, visit, at) {
    if (!page.rows) {
      for (let index = Math.max(at, first); index < at + page.count && index <= last; index++) {
        yield [index, { id: `loading ${index}`, isLoading: true, depth: this.depth }];
      }
      return;
    }
    for (const row of page.rows) {
      if (at >= first && at <= last) yield [at, row];
      at += 1;
      if (row.folder) {
        yield* row.folder.rows(first, last, visit, at);
        at += row.folder.length;
      }
    }
  }

  // Loads a page, or loads it again to see what has changed.
  load(page, signal) {
    page.loading ??= this.#load(page, signal).finally(() => (page.loading = null));
    return page.loading;
  }

  async #load(page, signal) {
    const end = this.pages[this.pages.indexOf(page) + 1]?.start ?? "";
    const { rows, next } = await this.source.children(this.key, page.start, end, signal);
    const old = new Map(page.rows?.map((row) => [row.id, row]));
    const { source, id: parent, depth } = this;
    page.rows = rows.map((row) => {
      // Reuse the row object, because it remembers whether the folder is open.
      const known = old.get(row.id) ?? { source, parent, depth };
      if (page.rows && known.revision !== row.revision) known.changedAt = performance.now();
      return Object.assign(known, row);
    });
    page.count = rows.length;
    this.#forgetFarPages(this.pages.indexOf(page));
    if (next) {
      const { starts, count } = await this.source.outline(this.key, next, end, signal);
      const added = starts.map((start, index) => {
        return {
          start,
          count: Math.min(rows.length, count - index * rows.length),
          rows: null,
          loading: null,
        };
      });
      this.pages.splice(this.pages.indexOf(page) + 1, 0, ...added);
    }
  }

  #forgetFarPages(center) {
    this.pages.forEach((page, index) => {
      const isFar = Math.abs(index - center) > KEPT_PAGES;
      if (isFar && page.rows && !page.rows.some(({ folder }) => folder)) page.rows = null;
    });
  }

  // Returns the index of a row in the list, or -1. `at` is the index of the first row.
  indexOf(id, at = 0) {
    for (const page of this.pages) {
      let index = at;
      for (const row of page.rows ?? []) {
        if (row.id === id) return index;
        index += 1;
        if (row.folder) {
          const found = row.folder.indexOf(id, index);
          if (found >= 0) return found;
          index += row.folder.length;
        }
      }
      at += lengthOf(page);
    }
    return -1;
  }

  // Returns the row of a key, or of the folder that contains it.
  async find(source, key, signal) {
    await this.load(this.pages[0], signal);
    const page = this.pages.findLast(({ start }) => start <= key);
    if (!page.rows) await this.load(page, signal);
    return page.rows.find((row) => {
      return (
        row.source === source &&
        (row.isFolder ? key.startsWith(row.key) && (key || row.isSection) : key === row.key)
      );
    });
  }
}

const lengthOf = ({ count, rows }) =>
  (rows ?? []).reduce((sum, { folder }) => sum + (folder?.length ?? 0), count);
