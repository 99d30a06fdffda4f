// Quotes names for commands that the user copies into a shell, as pyetcd/ctl/shell.py does.

const PLAIN = /^[\w@%+:,./-][\w@%+=:,./-]*$/;
const UNPRINTABLE = /(?! )[\p{C}\p{Z}]/u;

// Quotes a string as a single shell argument on one line.
export function quote(word) {
  if (PLAIN.test(word)) return word;
  if (!UNPRINTABLE.test(word)) {
    // Unlike POSIX shells, fish interprets backslashes inside single quotes, so they go outside.
    return word.replace(/(['\\])|[^'\\]+/g, (piece, sign) => (sign ? `\\${sign}` : `'${piece}'`)) || "''";
  }
  const escape = (byte) => {
    const character = String.fromCharCode(byte);
    return PLAIN.test(character) ? character : `\\x${byte.toString(16).padStart(2, "0")}`;
  };
  return `$'${Array.from(new TextEncoder().encode(word), escape).join("")}'`;
}
