// Buttons that stop and start members. Only `pyetcd playground` supports them, not a real member.

import { h } from "../dom.js";
import { encode } from "../api.js";
import { buttonCommands } from "../settings.js";

const COMMANDS = {
  kill: ["Kill", "Kill the process, as in a crash"],
  pause: ["Pause", "Suspend the process, as on an overloaded machine"],
  isolate: ["Isolate", "Disconnect it from the other members"],
  start: ["Start", "Bring the member back"],
};
const POLL_MILLISECONDS = 2000;
const WRITE_MILLISECONDS = 150;

export class Buttons {
  #states = {};
  #buttons = [];
  #error;
  #picture;

  constructor(error, picture, signal) {
    this.#error = error;
    this.#picture = picture;
    const poll = () => document.hidden || this.#refresh();
    const timer = setInterval(poll, POLL_MILLISECONDS);
    signal.addEventListener("abort", () => clearInterval(timer));
    poll();
  }

  // Returns "running", "killed", "paused" or "isolated".
  stateOf(name) {
    return this.#states[name] ?? "running";
  }

  // The names of the members that are not running
  get stopped() {
    return Object.keys(this.#states).filter((name) => this.stateOf(name) !== "running");
  }

  // Returns the buttons for a member.
  create({ name }) {
    const buttons = buttonCommands.map((command) => {
      const [text, title] = COMMANDS[command];
      const button = h("button", { title, onclick: () => this.#send(name, command) }, text);
      button.classList.toggle("primary", command === "kill" || command === "start");
      button.setAttribute("aria-label", `${text} ${name}`);
      this.#buttons.push({ name, command, button });
      return button;
    });
    this.#draw();
    return [h("div", { className: "row" }, ...buttons)];
  }

  async #send(name, command) {
    this.#error.textContent = "";
    // On a phone, the buttons are far below the picture.
    this.#picture.scrollIntoView({ behavior: "smooth", block: "nearest" });
    const response = await fetch(`/members/${name}/${command}`, { method: "POST" }).catch(() => null);
    if (response && !response.ok) this.#error.textContent = await response.text();
    await this.#refresh();
  }

  async #refresh() {
    const response = await fetch("/members").catch(() => null);
    if (response === null) return;
    this.#states = await response.json();
    this.#draw();
  }

  #draw() {
    const focused = document.activeElement;
    for (const { name, command, button } of this.#buttons) {
      const isRunning = this.stateOf(name) === "running";
      button.hidden = isRunning === (command === "start");
    }
    if (focused.hidden) focused.parentElement.querySelector("button:not([hidden])")?.focus({ preventScroll: true });
  }
}

// A checkbox that sends writes through random members, so that there is traffic to look at.
export function createWriter(live, signal) {
  const box = h("input", { type: "checkbox" });
  const timer = setInterval(() => {
    if (!box.checked || document.hidden) return;
    const members = live.sorted.filter((member) => live.isHeard(member));
    const member = members[Math.floor(Math.random() * members.length)];
    if (!member) return;
    const key = encode(`demo/${Math.floor(Math.random() * 10)}`);
    const value = encode(new Date().toISOString());
    const body = JSON.stringify({ key, value });
    // These writes have no token and fail if authentication is on. Some are also lost when a member is killed.
    fetch(`${member.urls[0]}/v3/kv/put`, { method: "POST", body, signal }).catch(() => {});
  }, WRITE_MILLISECONDS);
  signal.addEventListener("abort", () => clearInterval(timer));
  return h("label", { className: "row" }, box, "Write some keys");
}
