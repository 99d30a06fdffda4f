// Sends requests to the members, failing over to the next one if a member does not respond.

import { ApiError } from "./errors.js";
import { hasButtons, localServer, memberUrls } from "./settings.js";

// Like GET requests, these are read-only and can be retried on another member.
const READS = /^\/ui\/|\/(range|list|get|status|watch|timetolive|leases|slow|top|locks|moment|changes|compare)$/;
// The UI's transactions compare revisions, so repeating one is harmless too.
const REPEATABLE = /\/txn$/;
// The parts of a transaction that change something
const WRITES = /"request_(put|delete_range)"/;
const READ_MILLISECONDS = 3000;
// These errors mean that the member has not started processing the request.
const NOT_BEGUN = /no connection to a majority|no connection available|not supported for learner|cannot reach /;
// The status with which a proxy reports a member that has not responded
const BAD_GATEWAY = 502;
// These examine all keys and their values, the whole history, or a whole file.
const SCANS = /^\/ui\/keys\/(search|usage|parse)$|\/history\/changes$/;
// A member responds within 7 seconds, even during an election.
const WRITE_MILLISECONDS = 10_000;

const STOPPED = "pyetcdctl ui is not running any more. Start it again, and open the URL that it prints.";

// The URLs at which this page reaches the members. Usually, the page comes from one of them.
export const members = hasButtons || localServer ? memberUrls : [...new Set([location.origin, ...memberUrls])];
let current = 0;

// Returns the response once its headers have arrived. Throws ApiError, or the abort reason if `signal` aborts. If
// `path` is an absolute URL, only that member is tried. The response has `isChange` if the request changes something,
// and `isRepeated` if an earlier attempt at that may have succeeded.
export async function request(path, options, signal) {
  const isRead = options.method === "GET" || READS.test(path);
  const isRepeatable = isRead || REPEATABLE.test(path);
  const isChange = REPEATABLE.test(path) ? WRITES.test(options.body) : !isRead && !/"dry_run":true/.test(options.body);
  const isWhole = /^https?:/.test(path);
  // This request cannot be retried, so first find a member that is running.
  if (!isRepeatable && !isWhole) await request("/version", { method: "GET" }, signal);
  // Other requests may change `current` meanwhile.
  const candidates = isWhole ? [""] : [...members.slice(current), ...members.slice(0, current)];
  let refusal;
  let isRepeated = false;
  for (const member of candidates) {
    // A browser cannot tell a refused connection from a lost response, so send no change to a member that is down.
    const needsProbe = isChange && member !== candidates[0];
    if (needsProbe && !(await ask(`${member}/version`, { method: "GET" }, true, signal))) continue;
    const response = await ask(member + path, options, isRead && !SCANS.test(path), signal, isChange);
    if (response) {
      Object.assign(response, { isChange, isRepeated });
      const { status } = response;
      const isRefused = [BAD_GATEWAY, 503].includes(status) && NOT_BEGUN.test(await response.clone().text());
      if (!isRefused && !(status === BAD_GATEWAY && isRepeatable)) {
        if (member !== candidates[0]) current = members.indexOf(member);
        return response;
      }
      // A member's own explanation says more than a proxy's.
      if (!refusal || status !== BAD_GATEWAY) refusal = response;
      if (isRefused) continue;
    } else if (!isRepeatable) {
      throw new ApiError("The member did not respond in time.", { mayBeApplied: isChange });
    }
    isRepeated = isChange;
  }
  if (refusal && !isRepeated) return refusal;
  throw new ApiError("No member responded in time. Check that a quorum is running.", { mayBeApplied: isChange });
}

// Returns null if the member does not respond in time.
async function ask(url, options, isQuick, signal, isChange) {
  // The timeout only covers the headers, because the body may be a stream.
  const timeout = new AbortController();
  const timer = setTimeout(() => timeout.abort(), isQuick ? READ_MILLISECONDS : WRITE_MILLISECONDS);
  const signals = signal ? [signal, timeout.signal] : [timeout.signal];
  try {
    return await fetch(url, { ...options, signal: AbortSignal.any(signals) });
  } catch (error) {
    if (signal?.aborted) throw error;
    if (localServer && !timeout.signal.aborted) throw new ApiError(STOPPED, { mayBeApplied: isChange });
    return null;
  } finally {
    clearTimeout(timer);
  }
}
