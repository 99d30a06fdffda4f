// One card for each member: its health, its figures, and the buttons that change it.

import { h, replace } from "../dom.js";
import { changesOf, startCommand } from "./changes.js";
import { describe, problemOf } from "./health.js";

export class Members {
  #live;
  #verdict;
  #buttons;
  // Keyed by member
  #cards = new Map();
  #standIns = {};
  element = h("section", { className: "members-live" });

  // `buttons` is null if the page is served by a real member.
  constructor(live, verdict, buttons) {
    this.#live = live;
    this.#verdict = verdict;
    this.#buttons = buttons;
  }

  draw() {
    const old = this.#cards;
    this.#cards = new Map();
    // The order does not depend on the health, so no button moves under the mouse.
    for (const member of this.#live.sorted) {
      const card = old.get(member) ?? new Card(this.#live, member, this.#buttons);
      this.#cards.set(member, card);
      card.draw(this.#verdict.issues);
    }
    const cards = Array.from(this.#cards.values(), ({ element }) => element);
    // If all members are down, only the playground can tell their names.
    const names = cards.length ? [] : (this.#buttons?.stopped ?? []);
    replace(this.element, ...cards, ...names.map((name) => this.#standIn(name)));
  }

  #standIn(name) {
    this.#standIns[name] ??= h("article", { className: "card silent" }, h("h3", {}, name), ...this.#buttons.create({ name }));
    return this.#standIns[name];
  }
}

class Card {
  #live;
  #member;
  #buttons;
  #name = h("h3");
  #role = h("span", { className: "badge" });
  #version = h("small", { className: "muted", title: "pyetcd version" });
  #health = h("p", {});
  #term = figure("The number of elections so far");
  #log = figure("The last entry of this member's log");
  #behind = figure("Entries that the leader has committed, and this member has not applied");
  #disk = figure("Average latency of recent disk writes");
  #watches = figure("The open watches of this member's clients");
  #address = h("span", { className: "grow muted small" });
  #changes = h("div", { className: "actions" });
  #start = h("div");
  // The state that the buttons were last rendered for, as JSON
  #shownChanges;
  // The count and total duration of disk writes at the last update
  #diskWrites = [0, 0];
  #diskMilliseconds = null;

  constructor(live, member, buttons) {
    this.#live = live;
    this.#member = member;
    this.#buttons = buttons;
    const row = (title, value) => h("div", {}, h("dt", {}, title), value);
    this.element = h(
      "article",
      {},
      h("div", { className: "row" }, this.#name, this.#role, this.#version, this.#health),
      h(
        "div",
        { className: "figures" },
        h("dl", {}, row("Behind", this.#behind), row("Disk", this.#disk), row("Watches", this.#watches)),
        h("details", {}, h("summary", {}, "Details"), h("dl", {}, row("Term", this.#term), row("Log index", this.#log))),
      ),
      h("div", { className: "row" }, this.#address, this.#changes, ...(buttons?.create(member) ?? [])),
      this.#start,
    );
  }

  draw(issues) {
    const [live, member] = [this.#live, this.#member];
    const { state } = member;
    const { role, label } = describe(live, member, this.#buttons);
    this.#name.textContent = member.name;
    this.#role.textContent = label;
    this.element.className = `card ${role}`;
    const committed = live.leader?.state.commitIndex ?? state?.appliedIndex;
    const behind = state ? Math.max(0, committed - state.appliedIndex) : 0;
    if (live.isHeard(member)) {
      this.#measureDisk(state);
      this.#version.textContent = state.version;
      this.#term.textContent = state.term;
      this.#log.textContent = state.lastIndex.toLocaleString("en");
      this.#watches.textContent = state.watches.toLocaleString("en");
      this.#behind.textContent = behind.toLocaleString("en");
      const latency = this.#diskMilliseconds === null ? "–" : `${this.#diskMilliseconds.toFixed(1)} ms`;
      this.#disk.textContent = state.diskFull ? "full" : state.diskStalled ? "stalled" : latency;
    } else {
      for (const value of [this.#term, this.#log, this.#watches, this.#behind, this.#disk]) value.textContent = "–";
    }
    const problem = problemOf(live, member, issues);
    const isUnknown = !live.isHeard(member) && !live.isSettled;
    this.#health.textContent = problem || (isUnknown ? "" : "healthy");
    this.#health.className = problem ? "bad" : "good";
    this.#drawChanges();
  }

  #drawChanges() {
    const [live, member] = [this.#live, this.#member];
    const { urls, peerUrls, isLearner } = member;
    this.#address.textContent = urls.join(", ") || peerUrls.join(", ");
    this.#address.title = `Clients: ${urls.join(", ") || "not started yet"}\nPeers: ${peerUrls.join(", ")}`;
    // Keep the same button elements while nothing changes, because a click on a replaced element is lost.
    const facts = [urls, peerUrls, isLearner, live.isHeard(member), live.leader?.id, live.leader?.state.connected, live.members.size];
    const shown = JSON.stringify(facts);
    if (shown === this.#shownChanges) return;
    this.#shownChanges = shown;
    replace(this.#changes, ...changesOf(live, member));
    replace(this.#start, ...(urls.length ? [] : [startCommand(live, member)]));
  }

  // Computes the average disk write latency since the last update.
  #measureDisk({ diskWrites }) {
    const [count, seconds] = this.#diskWrites;
    if (diskWrites[0] === count) return;
    const isRestarted = diskWrites[0] < count;
    this.#diskWrites = diskWrites;
    this.#diskMilliseconds = isRestarted ? null : ((diskWrites[1] - seconds) / (diskWrites[0] - count)) * 1000;
  }
}

const figure = (title) => h("dd", { title }, "–");
