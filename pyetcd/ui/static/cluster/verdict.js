// Displays the cluster's health verdict, which a member computes (pyetcd/monitoring/verdict.py).

import { h, write } from "../dom.js";
import { follow } from "../follow.js";

// A member waits up to two seconds for the others.
const TIMEOUT_MILLISECONDS = 5000;
const BADGES = { healthy: "OK", warning: "Warning", critical: "Critical", unknown: "Unknown" };

const unknown = (summary) => ({ status: "unknown", summary, issues: [], facts: {} });

export class Verdict {
  #live;
  #signal;
  #badge = h("span", { className: "badge", hidden: true });
  #summary = h("h2", {}, "Checking …");
  #issues = h("ul");
  #facts = h("dl", { className: "small" });
  issues = [];
  // The links that are down or relayed. Earlier releases do not report them.
  links = [];
  // Whether `pyetcd init` has created the cluster; undefined until the first verdict
  isFromInit;
  element = h(
    "section",
    { className: "card verdict" },
    h("div", { role: "status" }, this.#badge, this.#summary),
    this.#issues,
    this.#facts,
  );

  constructor(live, signal) {
    this.#live = live;
    this.#signal = signal;
    const read = (previous) => this.#read(previous);
    const readAgain = follow(this.element, { read, draw: (verdict) => this.#draw(verdict), seconds: 2, signal });
    live.addEventListener("change", readAgain, { once: true, signal });
  }

  async #read(previous) {
    const live = this.#live;
    if (document.hidden) return previous;
    const heard = live.sorted.filter((member) => live.isHeard(member));
    if (!heard.length) return live.isSettled ? unknown("This page cannot reach any member.") : previous;
    // The leader knows best, and a member without one may be cut off from a working cluster.
    // Members without `diskStalled` run release 1.2, whose verdict overlooks hung disks.
    const rank = (member) =>
      (member.state.leader ? 4 : 0) + ("diskStalled" in member.state ? 2 : 0) + (member === live.leader ? 1 : 0);
    for (const { url } of heard.sort((a, b) => rank(b) - rank(a))) {
      try {
        const signal = AbortSignal.any([this.#signal, AbortSignal.timeout(TIMEOUT_MILLISECONDS)]);
        const response = await fetch(`${url}/health/cluster`, { signal });
        if (response.ok) return await response.json();
      } catch {
        // The member has just failed, or runs an earlier release.
      }
    }
    return unknown("No member has reported the cluster's health.");
  }

  #draw({ status, summary, issues, facts, links = [], from_init: isFromInit = false }) {
    this.links = links;
    // Earlier releases do not report this.
    this.isFromInit ||= isFromInit;
    this.element.className = `card verdict ${status}`;
    this.#badge.hidden = false;
    write(this.#badge, BADGES[status] ?? status);
    write(this.#summary, summary);
    // The facts change all the time, and replacing a remedy would drop the user's selection.
    if (JSON.stringify(issues) !== JSON.stringify(this.issues)) this.#issues.replaceChildren(...issues.map(drawIssue));
    this.issues = issues;
    const fact = ([title, value]) => h("div", {}, h("dt", { className: "muted" }, title), h("dd", {}, value));
    this.#facts.replaceChildren(...Object.entries(facts).map(fact));
  }
}

function drawIssue({ severity, text, remedy }) {
  // Commands are between backticks.
  const parts = remedy.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part));
  return h("li", { className: severity }, h("strong", {}, text), " ", ...parts);
}
