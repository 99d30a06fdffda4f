// The Leases view: each lease's remaining time and attached keys.

import { call } from "../api.js";
import { caller, readCaller } from "../caller.js";
import { ask, dangerButton } from "../dialog.js";
import { h, replace } from "../dom.js";
import { ApiError } from "../errors.js";
import { toLabel, toPath } from "../keys/names.js";
import { follow } from "../follow.js";
import { duration } from "../time.js";

// Each lease costs a request, so the page shows the first ones until the user asks for more.
const STEP = 50;
const SHOWN_KEYS = 5;
const EMPTY =
  "There are no leases. A program attaches keys to a lease, and renews it while it runs. When the" +
  " lease expires, its keys are deleted.";
const ABOUT_HIDDEN = "You cannot list the leases, because some of them have keys that you may not read.";

export function show(root, { signal }) {
  let limit = STEP;
  let items = new Map();
  const list = h("ul", { className: "items" });
  const empty = h("p", { className: "muted", hidden: true });
  const more = h("button", { hidden: true, onclick: showMore });
  const card = h("section", { className: "card", hidden: true }, list, empty, more);
  root.append(h("h1", {}, "Leases"), card);

  async function read(previous) {
    const user = await readCaller(signal);
    // Don't ask again after a denial, because each one is recorded in the audit log.
    if (previous?.isDenied && previous.user === user) return previous;
    try {
      return { user, ...(await readLeases()) };
    } catch (error) {
      if (!error.isPermissionDenied) throw error;
      return { user, isDenied: true, number: 0, states: [] };
    }
  }

  async function readLeases() {
    const { leases = [] } = await call("/v3/lease/leases", {}, { signal });
    // Sort by ID, because renewals keep changing the order of expiration.
    const ids = leases.map(({ ID }) => BigInt(ID)).sort((a, b) => (a < b ? -1 : 1));
    const readOne = (id) =>
      call("/v3/lease/timetolive", { ID: String(id), keys: true }, { signal });
    const states = await Promise.all(ids.slice(0, limit).map(readOne));
    return { number: ids.length, states: states.filter(({ TTL }) => TTL !== "-1") };
  }

  function draw({ number, states, isDenied }) {
    const old = items;
    items = new Map(states.map(({ ID }) => [ID, old.get(ID) ?? new Item(ID, readAgain)]));
    for (const state of states) items.get(state.ID).update(state);
    replace(list, ...Array.from(items.values(), (item) => item.element));
    card.hidden = false;
    list.hidden = !states.length;
    empty.hidden = number > 0;
    empty.textContent = isDenied ? ABOUT_HIDDEN : EMPTY;
    more.hidden = number <= limit;
    more.textContent = `Show more of the ${number.toLocaleString("en")} leases`;
  }

  function showMore() {
    limit += STEP;
    readAgain();
  }

  const readAgain = follow(root, { read, draw, seconds: 3, signal });
  const clock = setInterval(() => items.forEach((item) => item.tick()), 1000);
  signal.addEventListener("abort", () => clearInterval(clock));
}

// One lease in the list.
class Item {
  #end = 0;
  #keys = h("div", { className: "row grow" });
  #drawnKeys;
  #time = h("span");
  #bar = h("progress", { "aria-label": "Time left" });

  constructor(id, onRevoked) {
    const name = BigInt(id).toString(16);
    const label = { "aria-label": `Revoke lease ${name}` };
    this.element = h(
      "li",
      {},
      h("code", { className: "muted" }, name),
      this.#keys,
      h("div", { className: "time" }, this.#time, this.#bar),
      h("div", { className: "actions" }, dangerButton("Revoke", () => revoke(id, this.#drawnKeys, onRevoked), label)),
    );
  }

  update({ TTL, grantedTTL, keys = [] }) {
    const end = Date.now() + Number(TTL) * 1000;
    // The API returns whole seconds, so only larger differences are renewals.
    if (Math.abs(end - this.#end) > 1500) this.#end = end;
    this.#bar.max = Number(grantedTTL);
    this.element.classList.toggle("readonly", !keys.every((key) => caller.mayWrite(atob(key))));
    if (String(keys) !== String(this.#drawnKeys)) this.#drawKeys(keys);
    this.tick();
  }

  #drawKeys(keys, limit = SHOWN_KEYS) {
    this.#drawnKeys = keys;
    const links = keys.slice(0, limit).map((key) => {
      const name = atob(key);
      return h("a", { href: `#/keys/${toPath(name)}` }, h("code", {}, toLabel(name)));
    });
    const others = keys.length - links.length;
    const onclick = () => this.#drawKeys(keys, limit + STEP);
    if (others) links.push(h("button", { className: "link", onclick }, `and ${others.toLocaleString("en")} more`));
    this.#keys.replaceChildren(...(links.length ? links : ["no keys"]));
  }

  tick() {
    const seconds = Math.max(0, (this.#end - Date.now()) / 1000);
    this.#time.textContent = duration(seconds);
    this.#bar.value = seconds;
  }
}

function revoke(id, keys, onRevoked) {
  const shown = new Set(keys);
  const names = keys.slice(0, SHOWN_KEYS).map((key) => toLabel(atob(key)));
  if (keys.length > SHOWN_KEYS) names.push(`and ${(keys.length - SHOWN_KEYS).toLocaleString("en")} more`);
  ask({
    title: `Revoke lease ${BigInt(id).toString(16)}?`,
    content: [h("p", {}, keys.length ? `Its keys are deleted immediately: ${names.join(", ")}.` : "It has no keys.")],
    action: "Revoke",
    isDangerous: true,
    async submit() {
      // The API cannot make this a condition of the revocation itself.
      const { keys: current = [] } = await call("/v3/lease/timetolive", { ID: id, keys: true });
      if (current.some((key) => !shown.has(key))) {
        onRevoked();
        throw new ApiError("The lease has gained keys in the meantime, so it was not revoked. Close this, and look again.");
      }
      await call("/v3/lease/revoke", { ID: id });
      onRevoked();
    },
  });
}
