// Changes many v3 keys in batched transactions.
//
// A change is {key, before, after}. `before` is what the user has seen, and `after` what to write:
// {value, lease, revision}, or null if the key is missing. If it has `needsOwnLease`, the key is not attached to the
// lease of `after`, but to a new one with the time that is left.

import { call } from "../api.js";
import { grantForCopies } from "./leases.js";

// Members accept 128 operations per transaction, unless --max-txn-ops is lower.
const MAX_OPERATIONS = 100;
// The batch size in base64 characters. A longer value gets a transaction of its own.
const MAX_CHARACTERS = 500_000;

// Applies groups of changes. A whole group is skipped if one of its keys no longer matches `before`. After each
// transaction, `report(done, left, revision)` is called with the applied and the skipped groups.
export async function change(groups, report = () => {}) {
  for await (const batch of batches(groups)) {
    const revision = (await send(batch)) ?? (await findRevision(batch));
    if (revision) {
      report(batch, [], revision);
      continue;
    }
    for (const group of batch) {
      const alone = batch.length > 1 && (await send([group]));
      report(alone ? [group] : [], alone ? [] : [group], alone);
    }
  }
}

// Has the cluster check the permissions for an array of groups, so that `change` does not stop halfway.
export async function validate(groups) {
  if (isAtomic(groups)) return;
  for await (const batch of batches(groups)) {
    const changes = batch.flat();
    // Members check a transaction before they evaluate its condition, and this one is never true.
    const compare = [{ key: btoa(changes[0].key), target: "VERSION", result: "LESS", version: "0" }];
    const success = changes.map(({ key, before, after, needsOwnLease }) =>
      toOperation({ key, before, after: after && { value: "", lease: needsOwnLease ? undefined : after.lease } }),
    );
    await call("/v3/kv/txn", { compare, success });
  }
}

// Returns whether an array of groups fits into one transaction.
export const isAtomic = (groups) => groups.length === 1 || fits(groups.flat().length, sizeOf(groups.flat()));

const fits = (operations, characters) => operations <= MAX_OPERATIONS && characters <= MAX_CHARACTERS;
const sizeOf = (changes) => changes.reduce((sum, { key, after }) => sum + 3 * key.length + (after?.value.length ?? 0), 0);

async function* batches(groups) {
  let [batch, operations, characters] = [[], 0, 0];
  for await (const group of groups) {
    if (batch.length && !fits(operations + group.length, characters + sizeOf(group))) {
      yield batch;
      [batch, operations, characters] = [[], 0, 0];
    }
    batch.push(group);
    operations += group.length;
    characters += sizeOf(group);
  }
  if (batch.length) yield batch;
}

// Returns the revision of the transaction, or null if a key is not as expected.
async function send(groups) {
  const changes = groups.flat();
  const compare = changes.map(({ key, before }) => {
    return { key: btoa(key), target: "MOD", result: "EQUAL", mod_revision: before?.revision ?? "0" };
  });
  const leases = await grantForCopies(changes.filter((each) => each.needsOwnLease).map(({ after }) => after.lease));
  const withLease = (each) => ({ ...each, after: { ...each.after, lease: leases.get(each.after.lease) } });
  const success = changes.map((each) => toOperation(each.needsOwnLease ? withLease(each) : each));
  const { succeeded, header } = await call("/v3/kv/txn", { compare, success });
  return succeeded ? header.revision : null;
}

// If a transaction's response is lost, it is retried on another member, where it conflicts with its own first
// attempt. Returns the revision that made exactly these changes, or null.
async function findRevision(groups) {
  const changes = groups.flat();
  const found = await readAll(changes.map(({ key }) => key));
  const revision = found.find(Boolean)?.revision;
  const isMade = ({ before, after }, at) => {
    if (!after) return !found[at];
    return found[at]?.value === after.value && found[at].revision === revision && revision !== before?.revision;
  };
  return revision && changes.every(isMade) ? revision : null;
}

function toOperation({ key, before, after }) {
  if (!after) return { request_delete_range: { key: btoa(key) } };
  const lease = before?.lease && before.lease === after.lease ? { ignore_lease: true } : { lease: after.lease };
  return { request_put: { key: btoa(key), value: after.value, ...lease } };
}

// Reads keys in batches, at the current or a past revision. Returns {key, value, lease, revision} for each key,
// or null if it is missing.
export async function readAll(keys, revision = "0") {
  const found = [];
  for (let at = 0; at < keys.length; at += READ_TOGETHER) {
    const some = keys.slice(at, at + READ_TOGETHER);
    const success = some.map((key) => ({ request_range: { key: btoa(key), revision } }));
    const { responses } = await call("/v3/kv/txn", { success });
    found.push(...responses.map(({ response_range: { kvs = [] } }) => kvs[0]));
  }
  return found.map((kv) => kv ? toEntry(kv) : null);
}

// The values of this many keys fit in one response.
const READ_TOGETHER = 30;

export const toEntry = ({ key, value = "", lease, mod_revision: revision }) =>
  ({ key: atob(key), value, lease, revision });
