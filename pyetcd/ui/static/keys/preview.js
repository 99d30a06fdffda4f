// Values on one line, for tables and lists of changes.
//
// A preview is {part, offset, size}: a short part of a value in base64, where it starts, and the size of the whole
// value. Members send them in this form; see pyetcd/v3/machine/previews.py.

import { decodeBytes } from "../api.js";
import { concealable } from "../conceal.js";
import { h } from "../dom.js";
import { isJson } from "../json.js";
import { CONTROL } from "../protobuf.js";
import { bytes, reveal } from "./names.js";

const PREVIEW_BYTES = 120;
// How much of two values is searched for their first difference, in base64 characters
const COMPARED_CHARACTERS = 12_000;
// Two values are shown from their start, unless they have more than this many leading characters in common.
const MAX_COMMON = 20;
// Otherwise, this many of the common characters remain.
const CONTEXT = 12;
// The line breaks of formatted JSON, which mean nothing
const JSON_BREAKS = /\r?\n\s*/g;

// Returns the preview of a value in a Uint8Array.
export function previewOf(value, offset = 0, size = value.length) {
  return { part: btoa(String.fromCharCode(...value.subarray(offset, offset + PREVIEW_BYTES))), offset, size };
}

// Returns {before, after}: previews of two base64 values around their first difference. Either may be undefined.
export function previewsOf(...values) {
  const starts = values.map((value) => decodeBytes(value?.slice(0, COMPARED_CHARACTERS)));
  const offset = Math.max(0, firstDifference(...starts) - PREVIEW_BYTES / 2);
  const sizeOf = (value) => (value.length * 3) / 4 - value.slice(-2).replace(/[^=]/g, "").length;
  const [before, after] = values.map((value, at) =>
    value === undefined ? undefined : previewOf(starts[at], offset, sizeOf(value)),
  );
  return { before, after };
}

export const drawPreview = (preview) => concealable("span", draw(read(preview)));

// Draws the previews of an old and a new value, either of which may be missing.
export function drawPreviews({ before, after }) {
  if (!before && !after) return "";
  const [old, next] = [before, after].map((preview) => preview && read(preview));
  const common = firstDifference(old?.characters ?? [], next?.characters ?? []);
  const skipped = common > MAX_COMMON ? common - CONTEXT : 0;
  const parts = [
    old && h("del", {}, draw(old, skipped)),
    old && next && h("span", { className: "muted" }, "→"),
    next && h("ins", {}, draw(next, skipped)),
  ];
  const className = old && next ? "previews both" : "previews";
  return concealable("span", h("span", { className }, ...parts.filter(Boolean)));
}

// Returns the index at which two arrays begin to differ, or 0 if they are equal.
function firstDifference(a, b) {
  let at = 0;
  while (at < a.length && a[at] === b[at]) at++;
  return at === a.length && at === b.length ? 0 : at;
}

// Returns {characters, size, lacksStart, lacksEnd}. A binary value has no characters.
function read({ part = "", offset = 0, size = 0 }) {
  const content = decodeBytes(part);
  const about = { size: Number(size), lacksStart: Number(offset) > 0, lacksEnd: Number(offset) + content.length < size };
  // The part may begin and end in the middle of a character.
  let start = 0;
  while (about.lacksStart && start < 3 && content[start] >> 6 === 0b10) start++;
  const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
  let text;
  try {
    text = decoder.decode(content.subarray(start), { stream: about.lacksEnd });
  } catch {
    return about;
  }
  if (CONTROL.test(text)) return about;
  return { ...about, characters: [...(isJson(text) ? text.trim().replace(JSON_BREAKS, " ") : text)] };
}

function draw({ characters, size, lacksStart, lacksEnd }, skipped = 0) {
  const note = (text) => h("small", { className: "muted" }, text);
  const line = (...parts) => h("span", { className: "preview" }, ...parts);
  if (!size) return line(note("(empty)"));
  if (!characters) return line(note(`binary, ${bytes(size)}`));
  const text = `${lacksStart || skipped ? "…" : ""}${characters.slice(skipped).join("")}${lacksEnd ? "…" : ""}`;
  return line(h("code", {}, reveal(text)), size > 1024 ? note(bytes(size)) : "");
}
