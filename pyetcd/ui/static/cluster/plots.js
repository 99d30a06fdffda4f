// Small plots of the last two minutes: writes, reads, watches and latency.

import { h, svg } from "../dom.js";

const SAMPLES = 120;
const HEIGHT = 40;

export class Plots {
  #live;
  // The events that the last sample was computed from, by member.
  #last = new Map();
  #plots = [
    new Plot("Writes", "/s"),
    new Plot("Reads", "/s"),
    new Plot("Watches", "open"),
    new Plot("Write latency", "ms"),
  ];

  constructor(live) {
    this.#live = live;
    this.element = h("section", { className: "plots" }, ...this.#plots.map((plot) => plot.element));
  }

  // Adds a sample to each plot; to be called once per second.
  sample() {
    let writes = 0;
    let reads = 0;
    let watches = 0;
    const writing = { count: 0, seconds: 0 };
    for (const member of this.#live.sorted) {
      const { state } = member;
      const last = this.#last.get(member.id);
      if (!this.#live.isHeard(member)) continue;
      this.#last.set(member.id, state);
      watches += state.watches;
      // Counters are reset by a restart.
      if (!last || last.milliseconds >= state.milliseconds || last.reads > state.reads) continue;
      const seconds = (state.milliseconds - last.milliseconds) / 1000;
      // Every member applies all writes.
      writes = Math.max(writes, (state.writes - last.writes) / seconds);
      reads += (state.reads - last.reads) / seconds;
      writing.count += state.latencies[0] - last.latencies[0];
      writing.seconds += state.latencies[1] - last.latencies[1];
    }
    const latency = writing.count > 0 ? (writing.seconds / writing.count) * 1000 : null;
    [writes, reads, watches, latency].forEach((value, index) => this.#plots[index].add(value));
  }
}

class Plot {
  #values = [];
  #number = h("strong", {}, "–");
  #line = svg("path", { class: "line" });
  #area = svg("path", { class: "area" });

  constructor(title, unit) {
    const drawing = svg(
      "svg",
      { viewBox: `0 0 ${SAMPLES - 1} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
      this.#area,
      this.#line,
    );
    this.element = h(
      "div",
      { className: "card plot" },
      h("h3", {}, title),
      h("p", {}, this.#number, " ", h("span", { className: "small muted" }, unit)),
      drawing,
    );
  }

  // `value` is null if nothing was measured.
  add(value) {
    this.#values.push(value);
    if (this.#values.length > SAMPLES) this.#values.shift();
    this.#number.textContent = value === null ? "–" : format(value);
    const top = Math.max(1, ...this.#values) * 1.1;
    const first = SAMPLES - this.#values.length;
    const points = this.#values
      .map((sample, index) => (sample === null ? null : [first + index, HEIGHT - (sample / top) * (HEIGHT - 2)]))
      .filter((point) => point !== null);
    if (!points.length) return;
    const path = `M${points.map(([x, y]) => `${x} ${y.toFixed(1)}`).join("L")}`;
    this.#line.setAttribute("d", path);
    this.#area.setAttribute("d", `${path}V${HEIGHT}H${points[0][0]}Z`);
  }
}

const format = (value) =>
  value.toLocaleString("en", { maximumFractionDigits: value < 10 && !Number.isInteger(value) ? 1 : 0 });
