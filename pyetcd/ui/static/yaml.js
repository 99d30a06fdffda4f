// Writes YAML.

// The characters that YAML allows without escaping. Trailing whitespace is easily lost in editors.
const PLAIN_LINES = /^(?:[\t\x20-\x7e\xa0-\u2027\u202a-\ud7ff\ue000-\ufefe\uff00-\ufffd]|[\ud800-\udbff][\udc00-\udfff]|\n)*$/;
const BLANK_END = /[ \t]$/m;
const ESCAPED = /[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]/g;

// YAML needs "?" before a name of more than 1024 characters, which libyaml may count in bytes.
const MAX_PLAIN_NAME = 250;

// Strings that need no quotes
const SIMPLE = /^[\w/][\w./@+=-]*(?::[\w./@+=-]+)*$/;
const WORD = /^(?:true|false|null|yes|no|on|off|y|n|[\d.:e+_-]+|0x.*)$/i;

// Returns one YAML mapping entry, which may span several lines. `value` is a string or an object.
export function toYaml(name, value) {
  const key = quote(name).length > MAX_PLAIN_NAME ? `? ${quote(name)}\n` : quote(name);
  return `${key}: ${typeof value === "string" ? drawText(value) : quote(value)}\n`;
}

// JSON is valid YAML once a few more characters are escaped.
const quote = (text) =>
  JSON.stringify(text).replace(ESCAPED, (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`);

function drawText(text, blanks = "  ") {
  if (!text.trim().includes("\n") || !PLAIN_LINES.test(text) || BLANK_END.test(text)) return quote(text);
  const end = text.endsWith("\n\n") ? "+" : text.endsWith("\n") ? "" : "-";
  // Without an indentation indicator, leading spaces would be taken as indentation.
  const digit = /^\s/.test(text) ? "2" : "";
  const lines = text.replace(/\n$/, "").split("\n");
  return `|${digit}${end}\n${lines.map((line) => line && blanks + line).join("\n")}`;
}

// Formats any value as readable YAML: arrays, objects, strings, numbers and booleans.
export function drawYaml(value, blanks = "") {
  if (typeof value === "string") return SIMPLE.test(value) && !WORD.test(value) ? value : drawText(value, blanks);
  if (value === null || typeof value !== "object") return String(value);
  const inner = `${blanks}  `;
  const items = Array.isArray(value)
    ? value.map((item) => `- ${drawYaml(item, inner).trimStart()}`)
    : Object.entries(value).map(([name, child]) => {
        const isList = Array.isArray(child) && child.length > 0;
        const isObject = !isList && child !== null && typeof child === "object" && Object.keys(child).length > 0;
        const text = drawYaml(child, isList ? blanks : inner);
        const key = SIMPLE.test(name) ? name : quote(name);
        return isList || isObject ? `${key}:\n${text}` : `${key}: ${text}`;
      });
  if (!items.length) return Array.isArray(value) ? "[]" : "{}";
  return items.map((item) => blanks + item).join("\n");
}
