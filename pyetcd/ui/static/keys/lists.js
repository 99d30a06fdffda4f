// A list in an imported file replaces the stored list at once; see pyetcd/ctl/v3/stored_lists.py.

import { call } from "../api.js";
import { caller } from "../caller.js";
import { ApiError } from "../errors.js";
import { prefixRange } from "../ranges.js";
import { isAtomic, readAll } from "./batch.js";
import { toLabel } from "./names.js";

const READ_TOGETHER = 100;

// Returns the names of the stored keys of `lists` that are not among `entries`.
export async function findStaleItems(lists, entries) {
  // An empty list is stored in the list's own key, which a permission for its items excludes.
  const own = await readAll(lists.filter((list) => caller.mayRead(list)));
  const stored = own.filter(Boolean).map(({ key }) => key);
  for (let at = 0; at < lists.length; at += READ_TOGETHER) {
    const toRead = (list) => ({ request_range: { ...prefixRange(`${list}/`), keys_only: true } });
    const { responses } = await call("/v3/kv/txn", { success: lists.slice(at, at + READ_TOGETHER).map(toRead) });
    for (const { response_range: { kvs = [] } } of responses) for (const { key } of kvs) stored.push(atob(key));
  }
  const named = new Set(entries.map(({ key }) => key));
  return stored.filter((key) => !named.has(key));
}

// Returns the groups for batch.js: one for each list, and one for each other change. `stored` has the keys that
// exist already. Throws ApiError if a stored list would be replaced in steps.
export function groupByList(changes, lists, stored) {
  const names = new Set(lists);
  function listOf(key) {
    while (key && !names.has(key)) key = key.slice(0, Math.max(0, key.lastIndexOf("/")));
    return key;
  }
  const existing = new Set(stored.filter((key) => !names.has(key)).map(listOf));
  return [...Map.groupBy(changes, ({ key }) => listOf(key))].flatMap(([list, group]) => {
    const singly = (some) => some.map((change) => [change]);
    if (!list) return singly(group);
    if (isAtomic(singly(group))) return [group];
    if (existing.has(list)) {
      const remedy = "Use pyetcdctl import, which can replace larger lists.";
      throw new ApiError(`The list ${toLabel(list)} does not fit one transaction. ${remedy}`);
    }
    // Until its first item exists, a new list has a gap, so nobody takes it for complete.
    const isFirst = ({ key }) => key === list || `${key}/`.startsWith(`${list}/0/`);
    return [...singly(group.filter((change) => !isFirst(change))), group.filter(isFirst)];
  });
}
