// A flat list of keys: the results of a search, or deleted keys.

import { decode } from "../api.js";
import { caller } from "../caller.js";
import { concealable } from "../conceal.js";
import { changeButton } from "../dialog.js";
import { h } from "../dom.js";
import { ignoreApiError } from "../errors.js";
import { List } from "./list.js";
import { foldCase, toLabel, toText } from "./names.js";
import { MAX_FOUND, readAt } from "./v3.js";

// Characters of a value that are shown before and after a match
const [BEFORE_MATCH, AFTER_MATCH] = [8, 60];
// The delay before a value is fetched, so that rows that merely scroll past cause no requests
const EXCERPT_MILLISECONDS = 150;
// A deleted key has a second line, with the time and the user.
const DELETED_ROW_PIXELS = 46;

// Returns {element, show(rows)}, where `rows` are {key, revision, lease, origin}. For deleted keys, the buttons
// call `onRestore(rows, isCut)`; otherwise it is null. Keys whose lease is gone have no button here, because their own
// view asks for confirmation first.
export function createResults({ text, onOpen, onRestore, signal }) {
  let lines = [];
  const parts = text.split(/[\s*]+/).filter(Boolean);
  const partsInValue = (key) => parts.filter((part) => !foldCase(toText(key)).includes(foldCase(part)));
  // A line keeps its element for as long as it shows the same.
  const idOf = (line) => (onRestore || partsInValue(line.key).length ? JSON.stringify(line) : line.key);
  const model = {
    get length() {
      return lines.length;
    },
    *rows(first, last) {
      for (let index = first; index <= Math.min(last, lines.length - 1); index++) {
        yield [index, lines[index]];
      }
    },
  };
  const drawValueMatch = (key) => {
    const inValue = partsInValue(key);
    if (!inValue.length) return [];
    const element = h("small", { className: "excerpt" }, "in its value");
    const load = () => element.isConnected && showExcerpt(element, key, inValue, signal).catch(ignoreApiError);
    if (!onRestore) setTimeout(load, EXCERPT_MILLISECONDS);
    return [element];
  };
  const create = ({ key, revision, lease, group, isCut, origin }) => {
    const more = isCut ? " or more" : "";
    const name = group ? [`${group.length}${more} keys deleted together`] : marked(toLabel(key), parts);
    const restore = () => onRestore(group ?? [{ key, revision }], isCut);
    const button = changeButton(group ? "Restore all" : "Restore", restore);
    button.hidden = !(group ?? [{ key }]).every((row) => caller.mayWrite(row.key));
    const className = ["line", group && "section", onRestore && "deletion"].filter(Boolean).join(" ");
    const title = group ? "" : [toLabel(key), origin].filter(Boolean).join("\n");
    return h(
      "div",
      { className, role: "option", title },
      h("span", {}, ...name),
      ...(group ? [] : drawValueMatch(key)),
      ...(onRestore && origin ? [h("small", { className: "origin" }, origin)] : []),
      ...(onRestore ? [lease ? h("small", {}, "lease gone") : button] : []),
    );
  };
  const choose = ({ key }) => {
    if (key !== undefined) onOpen(key);
  };
  const properties = { role: "listbox", "aria-label": "Keys" };
  const rowPixels = onRestore ? DELETED_ROW_PIXELS : undefined;
  const list = new List(model, { create, update: () => {}, choose, rowPixels }, properties);
  const show = (rows) => {
    lines = (onRestore ? withGroups(rows) : rows).map((line) => ({ id: idOf(line), ...line }));
    list.draw();
  };
  return { element: list.element, show };
}

// Shows the first match in the current value of a key, with some text around it.
async function showExcerpt(element, key, parts, signal) {
  const { text } = decode((await readAt(key, "0", signal)).value);
  const at = text.search(new RegExp(parts.map(escape).join("|"), "i"));
  if (at < 0) return;
  const start = Math.max(0, at - BEFORE_MATCH);
  const excerpt = marked(text.slice(start, at + AFTER_MATCH), parts);
  element.replaceChildren(concealable("span", start ? "…" : "", ...excerpt));
}

// Adds a line above deleted keys that have the same revision.
function withGroups(rows) {
  const groups = Map.groupBy(rows, ({ revision, lease }) => (lease ? `${revision} ended` : revision));
  // The limit of a search cuts off the oldest deletion.
  const isCut = (group) => rows.length === MAX_FOUND && group.at(-1) === rows.at(-1);
  return [...groups.values()].flatMap((group) =>
    group.length > 1 && !group[0].lease
      ? [{ group, isCut: isCut(group), origin: group[0].origin }, ...group.map((result) => ({ ...result, origin: "" }))]
      : group,
  );
}

// Highlights the search terms in a name.
function marked(name, searched) {
  if (!searched.length) return [name];
  // With a capturing group, `split` returns the matches at the odd indexes.
  const parts = name.split(new RegExp(`(${searched.map(escape).join("|")})`, "i"));
  return parts.map((part, index) => (index % 2 ? h("mark", {}, part) : part));
}

const escape = (word) => word.replace(/[^\w\s]/g, "\\$&");
