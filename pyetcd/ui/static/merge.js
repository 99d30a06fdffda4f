// A three-way merge of concurrent edits to a value.

import { compareParts } from "./diff.js";
import { isJson, isValidJson } from "./json.js";

const JSON_PARTS = /(?:"(?:[^"\\]|\\.)*"?|[^"[{,\n])*[[{,\n]?/g;

// Returns {text, isClean}, where the text combines both sets of changes. Where they conflict, `mine` wins and
// isClean is false.
export function merge(base, mine, theirs) {
  const texts = [base, mine, theirs];
  // Fields of an object are often on one line.
  const areJson = texts.every(isJson);
  const split = areJson
    ? (text) => text.match(JSON_PARTS)
    : (text) => text.split(/(?<=\n)/);
  const [original, ...changed] = texts.map(split);
  const [own, others] = changed.map((parts) => changesOf(original, parts));
  const theirOwn = others.filter((change) => !own.some((each) => isSame(change, each)));
  const kept = theirOwn.filter((change) => !own.some((each) => overlap(change, each)));
  const parts = [...original];
  // Apply the changes from last to first, so that earlier positions stay valid.
  const all = [...own, ...kept].sort((a, b) => b.start - a.start || b.end - a.end);
  for (const { start, end, added } of all) parts.splice(start, end - start, ...added);
  const text = parts.join("");
  // Lines added after one that has lost its line break would be joined to it.
  const isGlued = !areJson && parts.slice(0, -1).some((part) => part && !part.endsWith("\n"));
  const isBroken = isGlued || (texts.every(isValidJson) && !isValidJson(text));
  return isBroken ? { text: mine, isClean: false } : { text, isClean: kept.length === theirOwn.length };
}

// Returns the replaced parts of a text: {start, end, added}.
function changesOf(before, after) {
  const changes = [];
  let at = 0;
  let change = null;
  for (const [kind, part] of compareParts(before, after)) {
    if (kind === " ") {
      change = null;
    } else {
      if (!change) changes.push((change = { start: at, end: at, added: [] }));
      if (kind === "+") change.added.push(part);
      else change.end += 1;
    }
    if (kind !== "+") at += 1;
  }
  return changes.flatMap(splitByPart);
}

// Splits a one-for-one replacement of several parts into independent changes.
function splitByPart({ start, end, added }) {
  if (end - start !== added.length) return [{ start, end, added }];
  return added.map((part, index) => {
    return { start: start + index, end: start + index + 1, added: [part] };
  });
}

const isSame = (a, b) =>
  a.start === b.start && a.end === b.end && a.added.join("") === b.added.join("");

// Two insertions at one place overlap as well, because their order is unknown.
const overlap = (a, b) => (a.start < b.end && b.start < a.end) || a.start === b.start;
