// Decodes protobuf messages without a schema, as far as the wire format allows.

// Deeper messages are shown as bytes.
const MAX_DEPTH = 50;
// Control characters, which occur in most protobuf messages but rarely in text
export const CONTROL = /[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]/;

// Returns [{number, value}, ...], or null if the bytes are not a valid message. A value is a BigInt or bytes.
export function readFields(bytes) {
  const fields = [];
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  let at = 0;
  const readNumber = () => {
    let value = 0n;
    for (let shift = 0n; shift < 70n; shift += 7n) {
      if (at === bytes.length) return null;
      const byte = bytes[at++];
      value |= BigInt(byte & 0x7f) << shift;
      if (byte < 0x80) return BigInt.asIntN(64, value);
    }
    return null;
  };
  while (at < bytes.length) {
    const tag = readNumber();
    if (tag === null || tag < 8n || tag > 0xffffffffn) return null;
    const [number, type] = [Number(tag >> 3n), Number(tag & 7n)];
    let value = null;
    if (type === 0) {
      value = readNumber();
    } else if (type === 2) {
      const length = readNumber();
      if (length === null || length < 0n || length > BigInt(bytes.length - at)) return null;
      value = bytes.subarray(at, at + Number(length));
      at += Number(length);
    } else if (type === 1 && at + 8 <= bytes.length) {
      value = view.getBigInt64(at, true);
      at += 8;
    } else if (type === 5 && at + 4 <= bytes.length) {
      value = BigInt(view.getInt32(at, true));
      at += 4;
    }
    if (value === null) return null;
    fields.push({ number, value });
  }
  return fields;
}

// Guesses whether a value is a string, a number or a nested message, and decodes it accordingly.
export function guess(value, depth = 0) {
  if (typeof value === "bigint") return value;
  const text = toText(value);
  // A message often begins with the tag of its first field, which looks like a line break.
  const isText = text !== null && !CONTROL.test(text);
  if (isText && !text.startsWith("\n")) return text;
  const fields = value.length && depth < MAX_DEPTH ? readFields(value) : null;
  if (fields) return toObject(fields, depth + 1);
  return isText ? text : toBase64(value);
}

// Returns an object with the numbers of the fields as names.
export function toObject(fields, depth = 0) {
  const groups = Map.groupBy(fields, ({ number }) => number);
  const list = Array.from(groups, ([number, some]) => {
    const values = some.map(({ value }) => guess(value, depth));
    return [String(number), values.length > 1 ? values : values[0]];
  });
  return Object.fromEntries(list);
}

export function toText(bytes) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return null;
  }
}

export const toBase64 = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
