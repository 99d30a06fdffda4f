// What each member does, and what is wrong with it.

import { memberUrls } from "../settings.js";

// The class of style for a member, and a word for people. `buttons` may be null.
export function describe(live, member, buttons) {
  const stopped = buttons?.stateOf(member.name) ?? "running";
  const { state } = member;
  if (stopped !== "running") return { role: "silent", label: stopped };
  // It has an empty disk, and gets its vote by itself.
  if (member.hasLostData) return { role: "connecting", label: "copies the data" };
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

// Returns what is wrong with a member, or "". `issues` are those of the verdict.
export function problemOf(live, member, issues) {
  const { state } = member;
  if (!live.isHeard(member)) {
    if (!live.isSettled) return "";
    return state === null ? whyNeverHeard(member) : `silent for ${Math.round(live.silence(member) / 1000)} s`;
  }
  if (!state.leader) return "has no leader";
  return issues.some((it) => it.member === member.name) ? "needs attention" : "";
}

function whyNeverHeard({ urls }) {
  if (urls.length === 0) return "not started yet";
  // The policy of this page allows only the members that it knew at first.
  return memberUrls.includes(urls[0]) ? "not reached" : "new: reload this page";
}
