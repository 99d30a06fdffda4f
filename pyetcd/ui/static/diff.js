// Differences between two texts, line by line.

import { concealable } from "./conceal.js";
import { h } from "./dom.js";
import { withLineBreaks } from "./json.js";

// Beyond this many comparisons (about 50 ms of work), the texts are shown as completely different.
const MAX_CELLS = 4_000_000;
// The number of unchanged lines shown around a change
const CONTEXT = 3;
const SHOWN_LINES = 1000;

// Compares two lists of strings, such as lines. Returns [kind, part] pairs, where kind is " " for a part in both
// lists, "-" for one only in the first, and "+" for one only in the second.
function compareParts(a, b) {
  let start = 0;
  while (start < Math.min(a.length, b.length) && a[start] === b[start]) start++;
  let [endA, endB] = [a.length, b.length];
  while (endA > start && endB > start && a[endA - 1] === b[endB - 1])
    [endA, endB] = [endA - 1, endB - 1];
  const same = (line) => [" ", line];
  return [
    ...a.slice(0, start).map(same),
    ...middle(a.slice(start, endA), b.slice(start, endB)),
    ...a.slice(endA).map(same),
  ];
}

// Finds the longest common subsequence.
function middle(a, b) {
  const width = b.length + 1;
  const removed = a.map((line) => ["-", line]);
  const added = b.map((line) => ["+", line]);
  if (a.length * b.length > MAX_CELLS) return [...removed, ...added];
  const lengths = new Uint32Array((a.length + 1) * width);
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      const at = i * width + j;
      lengths[at] =
        a[i] === b[j]
          ? lengths[at + width + 1] + 1
          : Math.max(lengths[at + width], lengths[at + 1]);
    }
  }
  const result = [];
  let [i, j] = [0, 0];
  while (i < a.length && j < b.length) {
    const at = i * width + j;
    if (a[i] === b[j]) {
      result.push([" ", a[i]]);
      i++;
      j++;
    } else if (lengths[at + width] >= lengths[at + 1]) {
      result.push(removed[i++]);
    } else {
      result.push(added[j++]);
    }
  }
  return [...result, ...removed.slice(i), ...added.slice(j)];
}

const CLASSES = { " ": "", "-": "removed", "+": "added" };

// Renders the changed lines with some context. `kinds` selects the lines: " -" for those of the first text, and "
// +" for those of the second.
export function drawDiff(before, after, kinds = " -+") {
  if (before === after) return h("p", { className: "muted" }, "The value is the same as before.");
  const formatted = [before, after].map(withLineBreaks);
  // If the formatted texts are equal, only whitespace has changed.
  const compared = formatted[0] === formatted[1] ? [before, after] : formatted;
  const lines = compareParts(...compared.map((text) => text.split("\n")));
  const isNear = new Uint8Array(lines.length);
  lines.forEach(([kind], index) => {
    if (kind !== " ") isNear.fill(1, Math.max(0, index - CONTEXT), index + CONTEXT + 1);
  });
  const drawn = lines.flatMap(([kind, line], index) => {
    if (!kinds.includes(kind)) return [];
    if (isNear[index]) return [[CLASSES[kind], `${kind} ${line}`]];
    // Collapse each run of unchanged lines into one ellipsis.
    return isNear[index - 1] || index === 0 ? [["muted", "⋯"]] : [];
  });
  const rest = drawn.length - SHOWN_LINES;
  if (rest > 0)
    drawn.splice(SHOWN_LINES, rest, ["muted", `⋯ ${rest.toLocaleString("en")} more lines`]);
  const elements = drawn.map(([className, text]) => h("div", { className }, text));
  return concealable("div", h("pre", { className: "diff" }, ...elements));
}
