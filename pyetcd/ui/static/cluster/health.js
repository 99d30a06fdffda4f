// The role and the health of each member.

import { localServer, memberUrls } from "../settings.js";

// Returns a member's CSS class and display label. `buttons` may be null.
export function describe(live, member, buttons) {
  const stopped = buttons?.stateOf(member.name) ?? "running";
  const { state } = member;
  if (stopped !== "running") return { role: "silent", label: stopped };
  // The member lost its disk and will be promoted automatically.
  if (member.hasLostData) return { role: "connecting", label: "copying data" };
  if (!live.isHeard(member)) {
    if (member.urls.length === 0) return { role: "unknown", label: "not started" };
    if (!live.isSettled) return { role: "connecting", label: "connecting" };
    return live.isConnected(member)
      ? { role: "unknown", label: "not reached" }
      : { role: "silent", label: "no response" };
  }
  const role = state.role === "pre_candidate" ? "candidate" : state.role;
  return { role, label: member.isLearner ? "learner" : role };
}

// Returns what is wrong with a member, or "". `issues` comes from the health verdict.
export function problemOf(live, member, issues) {
  const { state } = member;
  if (!live.isHeard(member)) {
    if (!live.isSettled) return "";
    return state === null ? whyNeverHeard(member) : `silent for ${Math.round(live.silence(member) / 1000)} s`;
  }
  if (!state.leader) return "has no leader";
  return issues.some((issue) => issue.member === member.name) ? "needs attention" : "";
}

function whyNeverHeard({ urls }) {
  if (urls.length === 0) return "not started yet";
  // The page's Content Security Policy only allows the members that existed when it was loaded.
  return localServer || memberUrls.includes(urls[0]) ? "not reached" : "new: reload this page";
}
