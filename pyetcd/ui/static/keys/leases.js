// Keeps copies and restores from ending or blocking the programs that leased keys belong to.
//
// pyetcd/ctl/v3/copy_leases.py has the same rules for pyetcdctl, and their reasons.

import { call } from "../api.js";

// The IDs of the leases of copies start with "cpy" in ASCII.
const MARK = 0x637079n;
const RANDOM_BITS = 40n;
// The end of a candidate's key, as in pyetcd/protocol/lock_keys.py
const LOCK_KEY = /\/(?:read-|slots\d{1,19}-)?(-?[0-9a-f]+)(?:-[0-9a-f]+)?$/;

export const isLeaseOfCopy = (lease) => BigInt(lease) >> RANDOM_BITS === MARK;

// Returns whether a program holds or waits for a lock, a semaphore or a leadership with this key.
export const isLockKey = ({ key, lease }) => Boolean(lease) && LOCK_KEY.exec(key)?.[1] === BigInt(lease).toString(16);

// Returns a lease's remaining TTL in seconds, or -1 if it no longer exists.
export async function timeLeft(lease, signal) {
  const { TTL = 0 } = await call("/v3/lease/timetolive", { ID: lease }, { signal });
  return Number(TTL);
}

// Returns a map from each of the leases to a new one, which expires when the old one would without a renewal.
export async function grantForCopies(leases) {
  const seconds = [];
  for (const lease of new Set(leases)) seconds.push([lease, Math.max(await timeLeft(lease), 1)]);
  const granted = new Map();
  // Share the leases, and grant the shortest last, so that none expires before the write.
  for (const [, TTL] of seconds.sort(([, a], [, b]) => b - a)) {
    if (granted.has(TTL)) continue;
    const [random] = crypto.getRandomValues(new BigUint64Array(1));
    const ID = String((MARK << RANDOM_BITS) | BigInt.asUintN(Number(RANDOM_BITS), random));
    granted.set(TTL, (await call("/v3/lease/grant", { TTL, ID })).ID);
  }
  return new Map(seconds.map(([lease, TTL]) => [lease, granted.get(TTL)]));
}
