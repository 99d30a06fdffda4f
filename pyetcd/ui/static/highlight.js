// Syntax highlighting for JSON and YAML. Every pattern runs in linear time, so no value can freeze the page.

import { h } from "./dom.js";
import { isJson } from "./json.js";

const YAML_NAME = /^[ \t-]*[\w./"'][\w./"'-]*:(?:\s|$)/m;

const STRING = String.raw`"(?:[^"\\\n]|\\.)*"?|'[^'\n]*'?`;
const WORD = String.raw`(?:true|false|null|-?\d[\d.]*(?:[eE][+-]?\d+)?)`;
const JSON_TOKENS = new RegExp(`(?<string>${STRING})(?<colon>\\s*:)?|(?<word>${WORD})`, "g");
// A line consists of an optional name and a value.
const YAML_LINE = new RegExp(
  String.raw`^([ \t-]*)((?:${STRING}|[^\s#:"'-][^#:]*)(?=:(?:\s|$)))?(.*)$`,
  "s",
);
const YAML_TOKENS = new RegExp(
  String.raw`(?<string>${STRING})|(?<=^|[ \t])(?<word>${WORD})(?=\s*$|\s+#)|(?<comment>(?<=^|\s)#.*)`,
  "g",
);

// Returns the highlighted text as DOM nodes.
export function highlight(text) {
  if (isJson(text)) return paint(text, JSON_TOKENS);
  if (!YAML_NAME.test(text)) return [text];
  return text.split(/^/m).flatMap((line) => {
    const [, start, name, value] = YAML_LINE.exec(line);
    return [start, ...(name ? [token("name", name)] : []), ...paint(value, YAML_TOKENS)];
  });
}

const token = (kind, text) => h("span", { className: `token-${kind}` }, text);

function paint(text, tokens) {
  const nodes = [];
  let end = 0;
  for (const { index, groups } of text.matchAll(tokens)) {
    const { string, colon, word, comment } = groups;
    const kind = colon ? "name" : string ? "string" : word ? "word" : "comment";
    const found = string ?? word ?? comment;
    nodes.push(text.slice(end, index), token(kind, found));
    end = index + found.length;
  }
  return [...nodes, text.slice(end)];
}
