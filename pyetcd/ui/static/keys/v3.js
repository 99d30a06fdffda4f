// The keys of the v3 API.

import { call } from "../api.js";
import { ApiError } from "../errors.js";
import { prefixRange } from "../ranges.js";
import { moment } from "../time.js";
import { change, readAll, toEntry } from "./batch.js";
import { isLockKey, timeLeft } from "./leases.js";
import { endOfPrefix, keys as toCount } from "./names.js";

export const name = "v3";
// The most keys that `search` returns
export const MAX_FOUND = 1000;
// The number of keys per response when a whole folder is read
const READ_TOGETHER = 200;
const LOST = "The response to the deletion was lost.";
export const idOf = (key) => `v3 ${key}`;

// Returns the first children of a folder between two keys, and where the following ones start.
export async function children(folder, start, end, signal) {
  const request = { folder: btoa(folder), start: btoa(start), end: btoa(end) };
  const { children = [], next = "" } = await call("/ui/keys/children", request, { signal });
  const rows = children.map(({ key, count, mod_revision: revision }) => {
    const name = atob(key);
    return {
      id: idOf(name),
      key: name,
      name: name.slice(folder.length, count ? -1 : undefined),
      isFolder: Boolean(count),
      count: Number(count ?? 0),
      revision,
    };
  });
  return { rows, next: atob(next) };
}

// Returns a page of a folder's table, and where the next one starts. A row is {key, count} for a subfolder, and
// otherwise {key, revision, origin, preview}.
export async function table(folder, start, signal) {
  const request = { folder: btoa(folder), start: btoa(start), previews: true };
  const { children = [], next = "" } = await call("/ui/keys/children", request, { signal });
  const rows = children.map(({ key, count = 0, mod_revision: revision, preview, ...change }) => {
    return { key: atob(key), isFolder: Number(count) > 0, count: Number(count), revision, origin: originOf(change), preview };
  });
  return { rows, next: atob(next) };
}

// Returns the first key of each page, and the total number of children.
export async function outline(folder, start, end, signal) {
  const request = { folder: btoa(folder), start: btoa(start), end: btoa(end) };
  const { starts = [], count } = await call("/ui/keys/outline", request, { signal });
  return { starts: starts.map(atob), count: Number(count) };
}

// Returns {count, size, largest: [{key, isFolder, count, size}]} for a folder.
export async function usage(folder, signal) {
  const answer = await call("/ui/keys/usage", { folder: btoa(folder) }, { signal });
  const numbers = ({ count = 0, size = 0 }) => ({ count: Number(count), size: Number(size) });
  const largest = (answer.largest ?? []).map((child) => {
    return { key: atob(child.key), isFolder: Boolean(Number(child.count)), ...numbers(child) };
  });
  return { ...numbers(answer), largest };
}

// Yields {key, value, lease, revision} for all keys of a folder, consistently at the current or a past revision.
export async function* entries(folder, { revision = "0", signal } = {}) {
  const end = btoa(endOfPrefix(folder));
  let start = folder || "\0";
  for (let more = true; more; ) {
    const request = { key: btoa(start), range_end: end, revision, limit: READ_TOGETHER };
    const answer = await call("/v3/kv/range", request, { signal });
    const { kvs = [] } = answer;
    yield* kvs.map(toEntry);
    if (revision === "0") ({ revision } = answer.header);
    more = answer.more ?? false;
    if (more) start = `${atob(kvs.at(-1).key)}\0`;
  }
}

// Returns the entries of a folder, by their names relative to it.
export async function readFolder(folder, signal) {
  const found = new Map();
  for await (const entry of entries(folder, { signal })) found.set(entry.key.slice(folder.length), entry);
  return found;
}

// Deletes a folder. Returns the number of deleted keys and an `undo` function, which reports its progress to
// `onProgress` and returns the same as `putBack`.
// With a `revision` from `countFolder`, it instead returns null if a key has been written since then.
export async function removeFolder(folder, revision) {
  const range = prefixRange(folder);
  const isOlder = () => ({ ...range, target: "MOD", result: "LESS", mod_revision: String(BigInt(revision) + 1n) });
  const request = { compare: revision === undefined ? [] : [isOlder()], success: [{ request_delete_range: range }] };
  const { succeeded, responses, header, isRepeated } = await call("/v3/kv/txn", request);
  const { deleted = "0" } = responses?.[0].response_delete_range ?? {};
  if (isRepeated && deleted === "0") throw new ApiError(LOST, { mayBeApplied: true });
  if (!succeeded) return null;
  const undo = (onProgress) => {
    return putBack(entries(folder, { revision: before(header.revision) }), onProgress);
  };
  return { count: Number(deleted), undo };
}

export async function countFolder(folder, signal) {
  const { count = "0", header } = await call("/v3/kv/range", { ...prefixRange(folder), count_only: true }, { signal });
  return { count: Number(count), revision: header.revision };
}

// Returns the first keys, or the newest deletions, whose name contains `text`. With `values`, their values are
// searched too. Deleted keys have an `origin`, and a `lease` if that lease no longer exists.
export async function search(text, { deleted, values = false, signal }) {
  const request = { text: btoa(text), deleted, values };
  const { kvs = [], deletions = [] } = await call("/ui/keys/search", request, { signal });
  const origins = new Map(deletions.map((deletion) => [deletion.revision, originOf(deletion)]));
  return kvs.map(({ key, mod_revision: revision, lease }) => {
    return { key: atob(key), revision, lease, origin: origins.get(revision) };
  });
}

// Returns {value, revision, version, ttl}, or null if there is no such key. The value is base64.
// `known` is the last result, whose value is read again only if it has changed.
export async function read(key, known, signal) {
  const get = async (options) => {
    const request = { key: btoa(key), serializable: true, ...options };
    return (await call("/v3/kv/range", request, { signal })).kvs?.[0];
  };
  let found = await get({ keys_only: true });
  let value = known?.value;
  if (found && found.mod_revision !== known?.revision) {
    found = await get();
    value = found?.value ?? "";
  }
  if (!found) return null;
  const { mod_revision: revision, version, lease } = found;
  return { value, revision, version, ttl: lease && (await timeLeft(lease, signal)) };
}

// Returns the versions of a key, the newest first: {revision, isCreation, isDeletion, readAt, origin, before, after}.
// The last two are previews.
export async function history(key, signal) {
  const request = { key: btoa(key), keys_only: true, previews: true, limit: MAX_FOUND, serializable: true };
  const { events = [] } = await call("/v3/history/changes", request, { signal });
  return events.map((event, index) => {
    // Read just before the next change, because the revision itself may be compacted. 0 means the latest.
    const readAt = index ? before(events[index - 1].kv.mod_revision) : "0";
    return { ...toChange(event), readAt };
  });
}

// Returns the newest `limit` changes of a folder between two revisions, and whether there are more.
export async function changes(folder, { first, last, limit }, signal) {
  const request = { ...prefixRange(folder), min_revision: first, max_revision: last, limit, serializable: true };
  const response = await call("/v3/history/changes", { ...request, keys_only: true, previews: true }, { signal });
  const { events = [], more = false } = response;
  return { found: events.map(toChange), more };
}

function toChange({ kv: { key, mod_revision: revision, version }, before, after, ...change }) {
  const kind = { isCreation: version === "1", isDeletion: !version };
  return { key: atob(key), revision, ...kind, origin: originOf(change), before, after };
}

// Returns the member's newest revision. The user must be allowed to read the folder.
export async function currentRevision(folder, signal) {
  const request = { key: prefixRange(folder).key, count_only: true, serializable: true };
  return (await call("/v3/kv/range", request, { signal })).header.revision;
}

// Returns a map from revisions to their origins, for the newest changes of a range {key, range_end}.
export async function origins(range, first, last, signal) {
  const request = { ...range, min_revision: first, max_revision: last, keys_only: true, serializable: true };
  const { events = [] } = await call("/v3/history/changes", { ...request, limit: MAX_FOUND }, { signal });
  return new Map(events.map((change) => [change.kv.mod_revision, originOf(change)]));
}

// Returns when something was changed, and by whom, as text.
export const originOf = ({ time, user, lease_ended: hasEnded }) =>
  moment(time, hasEnded ? "its lease expired or was revoked" : user);

export const before = (revision) => String(BigInt(revision) - 1n);

// Returns {value, lease} of a key at a past revision.
export async function readAt(key, revision, signal) {
  const request = { key: btoa(key), revision, serializable: true };
  // The key may have been deleted in the meantime.
  const { kvs = [{}] } = await call("/v3/kv/range", request, { signal });
  const [{ value = "", lease }] = kvs;
  return { value, lease };
}

// Writes a key if its revision still matches, and returns whether it did. Revision "0" means that the key must
// not exist, in which case it may be given a lease.
export function write(key, value, revision, lease) {
  // An existing key keeps its lease.
  const put = { key: btoa(key), value, ...(revision === "0" ? { lease } : { ignore_lease: true }) };
  return changeOne(key, revision, { request_put: put });
}

// Deletes a key if its revision still matches, and returns whether it did.
export const remove = (key, revision) =>
  changeOne(key, revision, { request_delete_range: { key: btoa(key) } });

export const removeAnyway = (key) => call("/v3/kv/deleterange", { key: btoa(key) });

async function changeOne(key, revision, operation) {
  const compare = { key: btoa(key), target: "MOD", result: "EQUAL", mod_revision: revision };
  const answer = await call("/v3/kv/txn", { compare: [compare], success: [operation] });
  // The caller of a write can recognize its own value, but a deletion leaves nothing to recognize.
  const isUnknown = answer.isRepeated && !answer.succeeded && operation.request_delete_range;
  if (isUnknown) throw new ApiError(LOST, { mayBeApplied: true });
  return answer.succeeded ?? false;
}

// Restores the last value and lease of keys deleted at a revision, unless they exist again. Returns the same as
// `putBack`.
export async function restore(keys, revision) {
  return putBack((await readAll(keys, before(revision))).filter(Boolean));
}

// Writes the entries that are missing. Returns the numbers of those that were `restored`, those that someone has
// `recreated`, and the `leased` ones, whose lease is gone or which would block a lock that was given up.
async function putBack(entries, onProgress = () => {}) {
  const living = new Map();
  const counts = { restored: 0, recreated: 0, leased: 0 };
  async function* changes() {
    for await (const { key, value, lease } of entries) {
      if (lease && !living.has(lease)) living.set(lease, await isLiving(lease));
      if (lease && (!living.get(lease) || isLockKey({ key, lease }))) counts.leased += 1;
      else yield [{ key, before: null, after: { value, lease } }];
    }
  }
  await change(changes(), (written, refused) => {
    counts.recreated += refused.length;
    onProgress((counts.restored += written.length));
  });
  return counts;
}

export const isLiving = async (lease) => (await timeLeft(lease)) >= 0;

// Returns sentences about the keys that `putBack` has left out, or "".
export function aboutLeft({ recreated, leased }) {
  const about = (count, why) => (count ? ` ${toCount(count)} ${count === 1 ? "was" : "were"} not restored, ${why}.` : "");
  return (
    about(leased, "because the lease no longer exists or belongs to a lock") +
    about(recreated, "because the name is in use again")
  );
}
