// Ranges of keys, as in permissions: `range_end` is empty for a single key, and \0 for all keys from
// `key` on.

import { endOfPrefix, toLabel } from "./keys/names.js";

const REST = btoa("\0");

// Returns the range of all keys with a prefix, which can be empty.
export const prefixRange = (prefix) => ({ key: btoa(prefix || "\0"), range_end: btoa(endOfPrefix(prefix)) });

// Describes a range: ["keys that begin with", "app/"].
export function describeRange({ key, range_end = "" }) {
  const [start, end] = [atob(key), atob(range_end)];
  if (range_end === "") return ["the key", toLabel(start)];
  if (range_end === REST) return key === REST ? ["all keys", ""] : ["all keys from", toLabel(start)];
  if (end === endOfPrefix(start)) return ["keys that begin with", toLabel(start)];
  return ["keys", `from ${toLabel(start)} to before ${toLabel(end)}`];
}
