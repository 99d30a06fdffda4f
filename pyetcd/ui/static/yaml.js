// Writes YAML.

// Everything else needs escapes in YAML. Blanks at the end of a line are easily lost in editors.
const PLAIN_LINES = /^(?:[\t\x20-\x7e\xa0-\u2027\u202a-\ud7ff\ue000-\ufefe\uff00-\ufffd]|[\ud800-\udbff][\udc00-\udfff]|\n)*$/;
const BLANK_END = /[ \t]$/m;
const ESCAPED = /[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]/g;

// YAML needs "?" before a name of more than 1024 characters, which libyaml may count in bytes.
const MAX_PLAIN_NAME = 250;

// Texts that need no quotation marks
const SIMPLE = /^[\w/][\w./@+=-]*(?::[\w./@+=-]+)*$/;
const WORD = /^(?:true|false|null|yes|no|on|off|y|n|[\d.:e+_-]+|0x.*)$/i;

// Returns a line of YAML, or several. `value` is a text or an object.
export function toYaml(name, value) {
  const key = quote(name).length > MAX_PLAIN_NAME ? `? ${quote(name)}\n` : quote(name);
  return `${key}: ${typeof value === "string" ? drawText(value) : quote(value)}\n`;
}

// JSON is YAML, except for some characters.
const quote = (text) =>
  JSON.stringify(text).replace(ESCAPED, (it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, "0")}`);

function drawText(text, blanks = "  ") {
  if (!text.trim().includes("\n") || !PLAIN_LINES.test(text) || BLANK_END.test(text)) return quote(text);
  const end = text.endsWith("\n\n") ? "+" : text.endsWith("\n") ? "" : "-";
  // Without a number, blanks at the beginning would count as indentation.
  const digit = /^\s/.test(text) ? "2" : "";
  const lines = text.replace(/\n$/, "").split("\n");
  return `|${digit}${end}\n${lines.map((line) => line && blanks + line).join("\n")}`;
}

// Returns any value with its parts for people: lists, objects, texts, numbers and booleans.
export function drawYaml(value, blanks = "") {
  if (typeof value === "string") return SIMPLE.test(value) && !WORD.test(value) ? value : drawText(value, blanks);
  if (value === null || typeof value !== "object") return String(value);
  const inner = `${blanks}  `;
  const items = Array.isArray(value)
    ? value.map((it) => `- ${drawYaml(it, inner).trimStart()}`)
    : Object.entries(value).map(([name, it]) => {
        const isList = Array.isArray(it) && it.length > 0;
        const isObject = !isList && it !== null && typeof it === "object" && Object.keys(it).length > 0;
        const text = drawYaml(it, isList ? blanks : inner);
        const key = SIMPLE.test(name) ? name : quote(name);
        return isList || isObject ? `${key}:\n${text}` : `${key}: ${text}`;
      });
  if (!items.length) return Array.isArray(value) ? "[]" : "{}";
  return items.map((it) => blanks + it).join("\n");
}
