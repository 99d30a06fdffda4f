// API errors: their user-facing explanations, and helpers for displaying them.

import { h } from "./dom.js";

const PERMISSION_DENIED = "etcdserver: permission denied";
const NO_MAJORITY = "there is no connection available";
const OUTDATED = "etcdserver: the keys have changed since the preview";
const MAY_BE_APPLIED = " This may have succeeded anyway, so check before you try again.";

const TEXTS = {
  [PERMISSION_DENIED]:
    "You do not have permission to do this. A user with the root role can grant it.",
  "etcdserver: authentication failed, invalid user ID or password": "Wrong name or password.",
  "etcdserver: authentication is not enabled": "Authentication is off: reload this page.",
  "etcdserver: user name already exists": "A user with this name already exists.",
  "etcdserver: role name already exists": "A role with this name already exists.",
  "etcdserver: user name not found": "There is no user with this name.",
  "etcdserver: role name not found": "There is no role with this name.",
  "etcdserver: invalid auth management":
    "The root user and its role are required while authentication is on.",
  "etcdserver: key is not provided": "Type a key.",
  "etcdserver: mvcc: required revision has been compacted":
    "This revision has been compacted, so it can no longer be read.",
  "etcdserver: request is too large":
    "The value is too large. Restart the members with a larger --max-request-bytes, or split it.",
  "etcdserver: rpc not supported for learner":
    "This member is a learner, which serves only a few requests. Open the web UI on another member.",
  "etcdserver: requested lease not found": "The lease has expired or was revoked.",
  "etcdserver: mvcc: database space exceeded":
    "The keys have reached the quota. Delete keys, or raise --quota-backend-bytes or the available memory, whichever the log names.",
  "etcdserver: corrupt cluster":
    "The CORRUPT alarm is active, so the cluster refuses changes. Clear it after you have checked the data.",
  "etcdserver: given member URLs are invalid":
    "Invalid peer URLs. Enter a URL such as http://10.0.0.4:2380",
  "etcdserver: Peer URLs already exists": "Another member has one of these URLs.",
  "etcdserver: member not found": "This member has been removed.",
  "etcdserver: unhealthy cluster":
    "After this change, too few members would be connected for a quorum. Start the other members first.",
  "etcdserver: re-configuration failed due to not enough started members":
    "After this change, too few members would be running for a quorum. Start the other members first.",
  "etcdserver: too many learner members in cluster":
    "The cluster has as many learners as --max-learners allows. Promote or remove one first.",
  "etcdserver: can only promote a learner member which is in sync with leader":
    "The learner does not have all data yet. Start it, or wait a moment.",
  "etcdserver: request timed out, leader transfer took too long":
    "The member did not take over in time. It may be down or behind; try again.",
  "etcdserver: no leader": "The cluster has no leader. Check that a quorum is running.",
  "etcdserver: request timed out":
    "The request timed out waiting for a quorum. Are the members running?",
  [NO_MAJORITY]: "The cluster has no quorum, so it has refused the request. Are the members running?",
  "context deadline exceeded":
    "The request timed out waiting for a quorum. Are the members running?",
};

// The errors for a missing token, an expired one, and one that predates a change to the users
const LOGIN_NEEDED = [
  "etcdserver: user name is empty",
  "etcdserver: invalid auth token",
  "etcdserver: revision of auth store is old",
];

// An error returned by the API, or a connection failure. Its message is meant for the user.
export class ApiError extends Error {
  // `mayBeApplied` means that the outcome of a change is unknown. `status` is that of the HTTP response.
  // `detail` is an element that `attempt` shows after the message.
  constructor(message, { mayBeApplied = false, status, detail = "" } = {}) {
    const known = message.endsWith("no connection to a majority") ? NO_MAJORITY : message;
    super(TEXTS[known] ?? message.replace(/^etcdserver: /, ""));
    this.mayBeApplied = mayBeApplied && known !== NO_MAJORITY;
    this.status = status;
    this.detail = detail;
    this.isPermissionDenied = message === PERMISSION_DENIED;
    this.isOutdated = message === OUTDATED;
    this.isLoginNeeded = LOGIN_NEEDED.includes(message);
  }
}

// An element in which `attempt` shows errors. It is invisible while empty.
export const errorLine = () => h("p", { className: "error", role: "alert" });

// Runs an action and shows any ApiError in `line` until a later attempt succeeds. Errors are ignored once
// `signal` has aborted.
export async function attempt(line, action, signal) {
  try {
    await action();
    line.textContent = "";
  } catch (error) {
    if (signal?.aborted) return;
    if (!(error instanceof ApiError)) throw error;
    line.replaceChildren(error.message, error.detail, error.mayBeApplied ? MAY_BE_APPLIED : "");
  }
}

// A `catch` handler for errors that another request already displays.
export function ignoreApiError(error) {
  if (!(error instanceof ApiError) && error.name !== "AbortError") throw error;
}
