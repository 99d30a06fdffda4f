// Why the cluster is or was slow: recent slow requests with what each one waited for, and past elections.

import { call, decode } from "../api.js";
import { ONLY_ROOT, readCaller } from "../caller.js";
import { h } from "../dom.js";
import { ApiError } from "../errors.js";
import { follow } from "../follow.js";
import { moment, preciseDuration } from "../time.js";

const SHOWN = 20;

// The reason reported for the first leader that a member sees after it starts
const FIRST = "this member has started";

const REASONS = {
  disk: "the disk of this member",
  CPU: "CPU time on this member",
  majority: "the other members",
  leader: "the election of a leader",
};

// Returns two cards: {requests, leaders}. `live` provides the members.
export function showSlowRequests({ live, signal }) {
  const loading = () => h("li", { className: "muted" }, "Loading …");
  const list = h("ul", { className: "items" }, loading());
  const leaders = h("ul", { className: "items" }, loading());
  const card = (name, title, content) =>
    h("section", { className: `card ${name}` }, h("header", {}, h("h2", {}, title)), content);
  const cards = {
    requests: card("slow", "Slow requests", list),
    leaders: card("leaders", "Recent leaders", leaders),
  };

  async function read(previous) {
    const members = live.sorted.filter((member) => live.isHeard(member));
    if (!members.length) return previous;
    const isHidden = !(await readCaller(signal)).isRoot;
    const found = isHidden ? [] : await Promise.all(members.map(readFrom));
    const requests = found.flatMap(({ requests = [] }) => requests);
    requests.sort((a, b) => (a.ended_at < b.ended_at ? 1 : -1));
    return { isHidden, requests, changes: firstOfEachTerm(found.flatMap(({ leaders = [] }) => leaders)) };
  }

  async function readFrom({ name, url }) {
    try {
      const answer = await call(`${url}/v3/maintenance/slow`, {}, { signal });
      const [requests, leaders] = [answer.requests, answer.leaders].map((rows = []) =>
        rows.map((row) => ({ ...row, member: name })),
      );
      return { requests, leaders };
    } catch (error) {
      // The member may be down.
      if (error instanceof ApiError) return {};
      throw error;
    }
  }

  function draw({ isHidden, requests, changes }) {
    const fill = (place, rows, empty) => {
      const text = isHidden ? ONLY_ROOT : empty;
      place.replaceChildren(...(rows.length ? rows : [h("li", { className: "muted" }, text)]));
    };
    fill(leaders, changes.slice(0, SHOWN).map((change) => drawLeader(change, live)), "No member has responded.");
    fill(list, requests.slice(0, SHOWN).map(drawRequest), "None since the members started.");
  }

  const readAgain = follow(cards.requests, { read, draw, seconds: 5, signal });
  live.addEventListener("change", readAgain, { once: true, signal });
  return cards;
}

// A member that has restarted sees its first leader later than the others.
function firstOfEachTerm(changes) {
  changes.sort((a, b) => (a.at < b.at ? -1 : 1));
  const first = new Map(changes.toReversed().map((change) => [change.term, change]));
  return changes.filter((change) => first.get(change.term) === change).reverse();
}

function drawLeader({ at, term, leader, name, seconds_without: seconds, reason, member }, live) {
  // The API uses decimal IDs, whereas live events use hexadecimal ones.
  const id = BigInt(leader).toString(16);
  const text =
    reason === FIRST
      ? `leader since term ${term}; the first leader that ${member} saw after starting`
      : `leader since term ${term}, because ${reason}`;
  const without = seconds ? ` · no leader for ${preciseDuration(seconds * 1000)}` : "";
  return h(
    "li",
    {},
    h("strong", {}, live.members.get(id)?.name ?? name ?? id),
    h("span", { className: "grow" }, text),
    h("small", { className: "muted" }, `${moment(new Date(at) / 1000)}${without}`),
  );
}

function drawRequest({ ended_at: end, seconds = 0, kind, key, range_end: rangeEnd, client, waited_for: reason, member }) {
  const range = rangeEnd ? ` to ${decode(rangeEnd).text}` : "";
  return h(
    "li",
    {},
    h("strong", {}, preciseDuration(seconds * 1000)),
    h("span", { className: "grow" }, h("code", {}, `${kind} ${decode(key).text}${range}`)),
    h("span", {}, `waited for ${REASONS[reason] ?? reason}`),
    h("small", { className: "muted" }, [moment(new Date(end) / 1000), member, client].filter(Boolean).join(" · ")),
  );
}
