// The live state of all members: one stream of events from each of them.
// pyetcd/ui/live.py describes the events. `pyetcdctl ui` merges the streams; see pyetcd/ctl/local_ui/live.py.

import { hasButtons, localServer, memberUrls } from "../settings.js";

// A member that has sent nothing for this long counts as silent.
const SILENT_MILLISECONDS = 1500;
// The browser does not reconnect automatically after an error response.
const RETRY_MILLISECONDS = 5000;

// The name of a member that has never started
export const NEW_MEMBER = "new member";

// Tracks members as {id, name, urls, peerUrls, isLearner, hasLostData, state, url}. `state` is the member's last
// event and `url` is its source; both are null until the first event. After each event, a "change" event is
// dispatched with the member.
export class Live extends EventTarget {
  members = new Map();
  #streams = new Map();
  #openedAt = 0;
  #signal;

  constructor(signal) {
    super();
    this.#signal = signal;
    // A hidden page needs no events, and the browser's connection limit is shared by all tabs.
    const connect = () => (document.hidden ? this.#close() : this.#openFirst());
    document.addEventListener("visibilitychange", connect, { signal });
    signal.addEventListener("abort", () => this.#close());
    connect();
  }

  get sorted() {
    return [...this.members.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  // The current leader, or undefined if there is none.
  get leader() {
    return this.sorted
      .filter((member) => this.isHeard(member) && member.state.role === "leader")
      .sort((a, b) => b.state.term - a.state.term)[0];
  }

  // Whether the members have had time to send events.
  get isSettled() {
    return performance.now() - this.#openedAt > SILENT_MILLISECONDS;
  }

  isHeard(member) {
    return this.silence(member) < SILENT_MILLISECONDS;
  }

  // Whether another member is connected to this one. The browser may not be able to reach every member.
  isConnected({ id }) {
    return this.sorted.some((member) => this.isHeard(member) && member.state.connected.includes(id));
  }

  // Milliseconds since the last event of a member.
  silence(member) {
    return member.state === null ? Infinity : performance.now() - member.state.receivedAt;
  }

  // Connects to the member that served this page, which reports the others, and to all known members.
  #openFirst() {
    this.#openedAt = performance.now();
    if (localServer) return this.#open(localServer.url);
    const known = [...this.members.values()].map((member) => member.url).filter((url) => url !== null);
    for (const url of [...(hasButtons ? memberUrls : [location.origin]), ...known]) this.#open(url);
  }

  #open(url) {
    if (this.#streams.has(url) || this.#signal.aborted) return;
    const stream = new EventSource(`${url}/ui/live`);
    this.#streams.set(url, stream);
    stream.onmessage = ({ data, lastEventId: source }) => {
      this.#update({ ...JSON.parse(data), receivedAt: performance.now() }, source || url);
    };
    stream.onerror = () => {
      if (stream.readyState !== EventSource.CLOSED || this.#streams.get(url) !== stream) return;
      setTimeout(() => {
        if (this.#streams.get(url) === stream) {
          this.#streams.delete(url);
          this.#open(url);
        }
      }, RETRY_MILLISECONDS);
    };
  }

  #update(state, url) {
    // A partitioned member may have an outdated member list.
    const isNewest = this.sorted.every(
      (other) => !this.isHeard(other) || other.state.appliedIndex <= state.appliedIndex,
    );
    if (isNewest) this.#updateMembers(state.members);
    const member = this.members.get(state.id);
    if (!member) return; // It was removed, and does not know it yet.
    const wasHeard = this.isHeard(member);
    if (wasHeard && member.url !== url) return; // Several URLs lead to this member.
    // The offset between this page's clock and the member's. The smallest observed value is the most accurate,
    // but the clocks may drift apart, and a member that was silent may have restarted.
    const largestOffset = wasHeard ? member.state.clockOffset + 0.01 : Infinity;
    state.clockOffset = Math.min(largestOffset, state.receivedAt - state.milliseconds);
    Object.assign(member, { state, url });
    for (const other of localServer ? [] : this.members.values()) {
      const source = other.url ?? other.urls[0];
      if (source !== undefined) this.#open(source);
    }
    this.dispatchEvent(new CustomEvent("change", { detail: member }));
  }

  #updateMembers(members) {
    const known = new Set(members.map(({ id }) => id));
    for (const id of this.members.keys()) if (!known.has(id)) this.members.delete(id);
    for (const { id, ...facts } of members) {
      const member = this.members.get(id) ?? { id, state: null, url: null, peerUrls: [] };
      this.members.set(id, Object.assign(member, facts, { name: facts.name || NEW_MEMBER }));
    }
  }

  #close() {
    for (const stream of this.#streams.values()) stream.close();
    this.#streams.clear();
  }
}
