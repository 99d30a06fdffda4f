// Sends requests to the members, failing over to the next one if a member does not respond.

import { ApiError } from "./errors.js";
import { hasButtons, memberUrls } from "./settings.js";

// Like GET requests, these are read-only and can be retried on another member.
const READS = /^\/ui\/|\/(range|list|get|status|watch|timetolive|leases|slow|top|locks|moment|changes|compare)$/;
// The UI's transactions compare revisions, so repeating one is harmless too.
const REPEATABLE = /\/txn$/;
const READ_MILLISECONDS = 3000;
// These errors mean that the member has not started processing the request.
const NOT_BEGUN = /no connection to a majority|no connection available|not supported for learner/;
// These examine all keys and their values, or a whole file.
const SCANS = /^\/ui\/keys\/(search|usage|parse)$/;
// A member responds within 7 seconds, even during an election.
const WRITE_MILLISECONDS = 10_000;

// Usually, the page comes from a member.
const members = hasButtons ? memberUrls : ["", ...memberUrls.filter((url) => url !== location.origin)];
let current = 0;

// Returns the response once its headers have arrived. Throws ApiError, or the abort reason if `signal` aborts. If
// `path` is an absolute URL, only that member is tried.
export async function request(path, options, signal) {
  const isRead = options.method === "GET" || READS.test(path);
  const isRepeatable = isRead || REPEATABLE.test(path);
  const isWhole = /^https?:/.test(path);
  // This request cannot be retried, so first find a member that is running.
  if (!isRepeatable && !isWhole) await request("/version", { method: "GET" }, signal);
  // Other requests may change `current` meanwhile.
  const candidates = isWhole ? [""] : [...members.slice(current), ...members.slice(0, current)];
  let refusal;
  for (const member of candidates) {
    const response = await ask(new URL(path, member || location), options, isRead && !SCANS.test(path), signal);
    if (response) {
      const isRefused = response.status === 503 && NOT_BEGUN.test(await response.clone().text());
      if (!isRefused) {
        if (member !== candidates[0]) current = members.indexOf(member);
        return response;
      }
      refusal = response;
    } else if (!isRepeatable) {
      throw new ApiError("The member did not respond in time. Check whether it has made the change.", { mayBeApplied: true });
    }
  }
  if (refusal) return refusal;
  throw new ApiError("No member responded in time. Check that a quorum is running.", { mayBeApplied: true });
}

// Returns null if the member does not respond in time.
async function ask(url, options, isQuick, signal) {
  // The timeout only covers the headers, because the body may be a stream.
  const timeout = new AbortController();
  const timer = setTimeout(() => timeout.abort(), isQuick ? READ_MILLISECONDS : WRITE_MILLISECONDS);
  const signals = signal ? [signal, timeout.signal] : [timeout.signal];
  try {
    return await fetch(url, { ...options, signal: AbortSignal.any(signals) });
  } catch (error) {
    if (signal?.aborted) throw error;
    return null;
  } finally {
    clearTimeout(timer);
  }
}
