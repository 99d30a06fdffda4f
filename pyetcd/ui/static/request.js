// Sends requests to the members: if one does not answer, the page goes on with the next one.

import { ApiError } from "./errors.js";
import { hasButtons, memberUrls } from "./settings.js";

// These change nothing, as GET, so they can be repeated at another member.
const READS = /^\/ui\/|\/(range|list|get|status|watch|timetolive|leases|slow|top|locks|moment|changes|compare)$/;
// The page's transactions compare revisions, so a second one changes nothing, either.
const REPEATABLE = /\/txn$/;
const READ_MILLISECONDS = 3000;
// A member that answers this has not begun with the request.
const NOT_BEGUN = /no connection to a majority|no connection available|not supported for learner/;
// These examine all keys and their values, or a whole file.
const SCANS = /^\/ui\/keys\/(search|usage|parse)$/;
// A member answers within 7 seconds, also during an election.
const WRITE_MILLISECONDS = 10_000;

// Usually, the page comes from a member.
const members = hasButtons ? memberUrls : ["", ...memberUrls.filter((url) => url !== location.origin)];
let current = 0;

// Returns the head of the answer. Throws ApiError, or the reason if `signal` aborts. A whole URL as
// `path` selects the member.
export async function request(path, options, signal) {
  const isRead = options.method === "GET" || READS.test(path);
  const isRepeatable = isRead || REPEATABLE.test(path);
  const isWhole = /^https?:/.test(path);
  // This finds a member that runs.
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

// Returns null if there is no answer in time.
async function ask(url, options, isQuick, signal) {
  // The body has more time, because it may be a stream.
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
