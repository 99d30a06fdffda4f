// Which v3 keys the user may write. This only decides which buttons appear: the member enforces it.

import { call, getSession } from "../api.js";
import { ROOT } from "../roles.js";
import { endOfPrefix } from "./names.js";

// The range end that means "all remaining keys"
const REST = "\0";

// Returns a function that says whether the user may write a key, or at least one key of a folder.
export async function readWriteAccess(signal) {
  const get = (path, body) => call(`/v3/auth/${path}`, body, { signal });
  const name = getSession()?.user;
  // The session may remain after authentication has been disabled.
  if (!name || !(await get("status")).enabled) return () => true;
  const { roles = [] } = await get("user/get", { name });
  if (roles.includes(ROOT)) return () => true;
  const ranges = (await Promise.all(roles.map((role) => get("role/get", { role }))))
    .flatMap(({ perm = [] }) => perm)
    .filter(({ permType = "READ" }) => permType !== "READ")
    .map(({ key = "", range_end: end = "" }) => [atob(key), atob(end) || `${atob(key)}\0`]);
  const isBefore = (key, end) => end === REST || key < end;
  return (key, isFolder) => {
    const last = isFolder ? endOfPrefix(key) : `${key}\0`;
    return ranges.some(([start, end]) => isBefore(start, last) && isBefore(key, end));
  };
}
