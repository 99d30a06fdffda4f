// Bytes in the layout of `hexdump -C`.

const toHex = (number, digits) => number.toString(16).padStart(digits, "0");
const toCharacter = (byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : ".");

// Returns one line for every `width` bytes: their offset, their values, and their ASCII characters.
export function hexDump(bytes, width) {
  const digits = Math.max(4, toHex(bytes.length, 0).length);
  const lines = [];
  for (let at = 0; at < bytes.length; at += width) {
    const row = [...bytes.subarray(at, at + width)];
    const values = row.map((byte) => toHex(byte, 2)).join(" ");
    lines.push(`${toHex(at, digits)}  ${values.padEnd(3 * width)} ${row.map(toCharacter).join("")}`);
  }
  return lines.join("\n");
}
