// Formats single-line JSON, which is otherwise hard to read and to diff.

const TOKENS = /"(?:[^"\\]|\\.)*"|\[\s*\]|\{\s*\}|[[\]{},:]|\s+/g;
// Deeper levels are not indented further.
const MAX_INDENT = 20;

// Returns whether the whole text is a JSON object or array.
export const isJson = (text) => /^\s*[{[]/.test(text) && isValidJson(text);

// Pretty-prints JSON that has no line breaks. Only whitespace is changed.
export function withLineBreaks(text) {
  if (!isJson(text) || text.trim().includes("\n")) return text;
  let level = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(level, MAX_INDENT))}`;
  return text.replace(TOKENS, (token) => {
    if (!token.trim()) return "";
    if (token === ":") return ": ";
    if (token === ",") return `,${newLine()}`;
    if (token === "[" || token === "{") {
      level += 1;
      return token + newLine();
    }
    if (token === "]" || token === "}") {
      level -= 1;
      return newLine() + token;
    }
    return token;
  });
}

// Returns JSON on one line, with `blank` after each comma and colon. Any other text keeps its whitespace.
function onOneLine(text, blank) {
  if (!isValidJson(text)) return text;
  return text.replace(TOKENS, (token) => {
    if (!token.trim()) return "";
    return token === "," || token === ":" ? token + blank : token;
  });
}

// Returns {shown, toText} for editing a value. Single-line JSON is shown pretty-printed and `toText` reverses
// that, so that only the edited parts of the value change.
export function editable(text) {
  const shown = withLineBreaks(text);
  const blank = ["", " "].find((separator) => onOneLine(shown, separator) === text);
  if (shown === text || blank === undefined) return { shown: text, toText: (edited) => edited };
  return { shown, toText: (edited) => onOneLine(edited, blank) };
}

export function isValidJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
