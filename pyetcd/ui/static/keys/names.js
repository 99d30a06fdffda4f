// Keys are bytes. They are represented as strings with one character per byte, so that they can be compared and
// sliced with string operations.

import { decode, encode } from "../api.js";

// Decodes a key as UTF-8. Invalid bytes are escaped like \xff.
export const toText = (key) => decode(btoa(key)).text;
export const fromText = (text) => atob(encode(text));

// Returns text in a form in which case makes no difference, not even for "ß" or a final sigma.
export const foldCase = (text) => text.toLowerCase().toUpperCase();

// Spaces that HTML would collapse, or that are invisible next to a slash or at either end
const HIDDEN_SPACES = /(?<=^|\/) +| {2,}| (?=\/|$)/g;
// Control and format characters and unusual spaces, except the joiners that scripts and emoji need
const INVISIBLE = /(?![ \u200c\u200d])[\p{Cc}\p{Cf}\p{Z}]/gu;
const SYMBOLS = { "\n": "↵", "\t": "⇥" };

// Makes whitespace and invisible characters visible, so that different names look different.
export function reveal(text) {
  const spell = (character) => {
    const code = character.codePointAt(0);
    return code < 0x80 ? `\\x${code.toString(16).padStart(2, "0")}` : `\\u{${code.toString(16)}}`;
  };
  return text
    .replace(HIDDEN_SPACES, (spaces) => "␣".repeat(spaces.length))
    .replace(INVISIBLE, (character) => SYMBOLS[character] ?? spell(character));
}

// Returns a key for display only. Use `toText` for input fields and the clipboard.
export const toLabel = (key) => reveal(toText(key));

// Returns "1 key" or "2 keys".
export const keys = (number) => (number === 1 ? "1 key" : `${number.toLocaleString("en")} keys`);

// Returns a size such as "12 bytes" or "1.5 kB".
export function bytes(size) {
  const options = { style: "unit", unitDisplay: "short", maximumSignificantDigits: 3 };
  for (const [unit, factor] of [
    ["gigabyte", 2 ** 30],
    ["megabyte", 2 ** 20],
    ["kilobyte", 2 ** 10],
  ]) {
    if (size >= factor) return (size / factor).toLocaleString("en", { ...options, unit });
  }
  return size === 1 ? "1 byte" : `${size} bytes`;
}

// Keys are percent-encoded in the page's URL.
const escape = (character) => `%${character.charCodeAt(0).toString(16).padStart(2, "0")}`;
export const toPath = (key) => key.replace(/[^\w.~/-]/g, escape);
export const fromPath = (path) =>
  path.replace(/%([0-9a-f]{2})/gi, (_, digits) => String.fromCharCode(parseInt(digits, 16)));

// Returns a prefix with a final slash, unless it is empty or ends in another separator. Members do the same; see
// pyetcd/base/parsers/folder.py.
export const asFolder = (prefix) => (/(^|[/:._|#=,; -])$/.test(prefix) ? prefix : `${prefix}/`);

// Returns a name for a download that is neither a path, a hidden file, a flag nor shell code; it can be empty.
export const toFileName = (key) =>
  toText(key).replace(/[^\p{L}\p{M}\p{N}_.]+/gu, "-").replace(/(?<=^.{60}).+/u, "").replace(/^[.-]+|[.-]+$/g, "");

// Returns the `range_end` that selects the keys with a prefix.
export function endOfPrefix(prefix) {
  const stem = prefix.replace(/\xff+$/, "");
  if (!stem) return "\0";
  return stem.slice(0, -1) + String.fromCharCode(stem.charCodeAt(stem.length - 1) + 1);
}
