// The changes of keys, as they happen.

import { decode, decodeBytes } from "../api.js";
import { readCaller } from "../caller.js";
import { concealable } from "../conceal.js";
import { h } from "../dom.js";
import { ApiError, ignoreApiError } from "../errors.js";
import { isJson, withLineBreaks } from "../json.js";
import { foldCase, fromPath, fromText, toLabel, toPath, toText } from "../keys/names.js";
import { staleBanner } from "../keys/stale.js";
import { origins } from "../keys/v3.js";
import { Watcher } from "../keys/watcher.js";
import { prefixRange } from "../ranges.js";

const SHOWN_CHANGES = 200;
// How much of a value is shown, in base64 characters
const SHOWN_VALUE = 400;
// Values longer than this, in base64 characters, are not diffed against their predecessor.
const COMPARED_VALUE = 20_000;
const RETRY_MILLISECONDS = 1000;
// How long to wait after the last keystroke before using a new prefix
const TYPING_MILLISECONDS = 300;
// Separates the two fields in the URL. "?" is escaped within each field.
const FILTER = "?contains=";
const DENIED = "You do not have permission to read all of these keys. Enter a prefix that you can read.";

export function show(root, { path, signal }) {
  let leave = new AbortController();
  // Changes that are not drawn yet, the newest one first
  let waiting = [];
  // The number of changes that match the filter, and that of all changes
  let [number, total] = [0, 0];
  // The newest changes, whether or not they match the filter
  let recent = [];
  // Whether the filter was changed after some changes had been dropped
  let isPartial = false;
  // Whether the watch is established. Until then, `status` explains why not.
  let isConnected = false;
  // The watched keys, and whether their origins are being read
  let range;
  let isAsking = false;
  // Whether the user has not chosen a prefix yet
  let isUntouched = !path;

  const [value, contained] = path.split(FILTER).map((part) => toText(fromPath(part)));
  const prefix = field("Keys that begin with", { value, placeholder: "/app/" });
  const filter = field("Key or value contains", { type: "search", value: contained ?? "" });
  const pause = h("button", { "aria-pressed": false }, "Pause");
  const status = h("p", { className: "muted small", role: "status" });
  const gap = h("p", { className: "notice", role: "status" });
  const list = h("ol", { className: "changes" });
  const fields = h("div", { className: "row fields" }, prefix, filter, pause);
  root.append(h("h1", {}, "Watch"), staleBanner(signal), h("section", { className: "card" }, fields, status, gap, list));

  async function watch() {
    leave.abort();
    leave = new AbortController();
    const end = AbortSignal.any([signal, leave.signal]);
    const start = fromText(prefix.control.value);
    range = prefixRange(start);
    const onConnect = () => {
      isConnected = true;
      showNumber();
    };
    const watcher = new Watcher(start, { onConnect, onEvents: receive, onGap: (text) => (gap.textContent = text) });
    [waiting, recent, number, total, isPartial] = [[], [], 0, 0, false];
    gap.textContent = "";
    list.replaceChildren();
    connect();
    while (!end.aborted) {
      try {
        const user = await readCaller(end);
        if (user.mayRead(start, true)) {
          await watcher.follow(end);
        } else if (isUntouched && user.firstPrefix) {
          isUntouched = false;
          prefix.control.value = toText(user.firstPrefix);
          return watch();
        } else {
          throw new ApiError(DENIED);
        }
      } catch (error) {
        if (end.aborted) return;
        if (!(error instanceof ApiError)) throw error;
        isConnected = false;
        status.textContent = error.isPermissionDenied ? DENIED : error.message;
      }
      await new Promise((resolve) => setTimeout(resolve, RETRY_MILLISECONDS));
    }
  }

  const matches = (event) => !filter.control.value || contains(event, foldCase(filter.control.value));

  function receive(events) {
    recent = [...events.toReversed(), ...recent].slice(0, SHOWN_CHANGES);
    total += events.length;
    const matching = events.filter(matches);
    if (!matching.length) return;
    if (!waiting.length) requestAnimationFrame(draw);
    number += matching.length;
    waiting = [...matching.reverse(), ...waiting].slice(0, SHOWN_CHANGES);
  }

  function draw() {
    if (pause.ariaPressed === "true") return;
    list.prepend(...waiting.map(drawChange));
    waiting = [];
    while (list.children.length > SHOWN_CHANGES) list.lastChild.remove();
    showNumber();
    addOrigins().catch(ignoreApiError);
  }

  // Adds the times and users of the changes, which a watch does not report.
  async function addOrigins() {
    const items = [...list.children].filter((item) => !item.isDated);
    if (isAsking || !items.length) return;
    isAsking = true;
    try {
      const revisions = items.map((item) => item.event.kv.mod_revision);
      const found = await origins(range, revisions.at(-1), revisions[0], signal);
      for (const item of items) {
        item.isDated = true;
        const origin = item.querySelector(".origin");
        origin.title = origin.textContent = found.get(item.event.kv.mod_revision) ?? "";
      }
    } finally {
      isAsking = false;
    }
    await addOrigins();
  }

  function connect() {
    isConnected = false;
    status.textContent = "Connecting …";
  }

  function showNumber() {
    if (!isConnected) return;
    const changes = number === 1 ? "1 change" : `${number.toLocaleString("en")} changes`;
    const cut = number > SHOWN_CHANGES ? `. Only the newest ${SHOWN_CHANGES} are listed.` : "";
    if (isPartial) status.textContent = `${changes}, and maybe older ones that are no longer kept${cut}`;
    else status.textContent = number ? `${changes} since this watch started${cut}` : "Waiting for changes …";
  }

  pause.onclick = () => {
    pause.ariaPressed = pause.ariaPressed !== "true";
    pause.textContent = pause.ariaPressed === "true" ? "Continue" : "Pause";
    draw();
  };
  // Stores the fields in the URL, so that reloading, going back and links work.
  function noteAddress() {
    const [start, text] = [prefix, filter].map((input) => toPath(fromText(input.control.value)));
    history.replaceState(null, "", `#/watch/${start}${text && FILTER + text}`);
  }

  let typing;
  prefix.control.oninput = () => {
    isUntouched = false;
    clearTimeout(typing);
    leave.abort();
    connect();
    typing = setTimeout(() => {
      noteAddress();
      watch();
    }, TYPING_MILLISECONDS);
  };
  signal.addEventListener("abort", () => clearTimeout(typing));
  filter.control.oninput = () => {
    noteAddress();
    // With a filter, the list reaches back further than `recent`.
    const kept = new Set([...recent, ...waiting, ...[...list.children].map((item) => item.event)]);
    const matching = [...kept].filter(matches);
    [number, isPartial] = [matching.length, kept.size < total];
    const shown = matching.slice(0, SHOWN_CHANGES);
    const held = pause.ariaPressed === "true" ? new Set(waiting) : new Set();
    waiting = shown.filter((event) => held.has(event));
    list.replaceChildren(...shown.filter((event) => !held.has(event)).map(drawChange));
    showNumber();
    addOrigins().catch(ignoreApiError);
  };
  watch();
}

function field(label, properties) {
  return h(
    "label",
    {},
    h("span", { className: "small muted" }, label),
    h("input", { spellcheck: false, ...properties }),
  );
}

function contains({ type, kv }, text) {
  const texts = [decode(kv.key).text, new TextDecoder().decode(decodeBytes(kv.value)), type === "DELETE" ? "deleted" : ""];
  return texts.some((candidate) => foldCase(candidate).includes(text));
}

function drawChange(event) {
  const { type, kv } = event;
  const key = atob(kv.key);
  const isDeletion = type === "DELETE";
  const value = () => drawDifference(event) ?? [new TextDecoder().decode(decodeBytes(kv.value?.slice(0, SHOWN_VALUE)))];
  return h(
    "li",
    { event },
    h("small", { className: "muted" }, kv.mod_revision),
    h("a", { href: `#/keys/${toPath(key)}` }, toLabel(key)),
    h("span", { className: isDeletion ? "deleted" : "value" }, isDeletion ? "deleted" : concealable("span", ...value())),
    h("small", { className: "muted origin" }),
  );
}

// Returns the removed and added lines of a JSON or multi-line value, or null if the value itself says more.
function drawDifference({ kv, prev_kv: previous }) {
  const values = [previous?.value, kv.value];
  if (values.some((value) => !value || value.length > COMPARED_VALUE)) return null;
  const texts = values.map(decode);
  if (texts.some(({ isText }) => !isText)) return null;
  const toLines = ({ text }) => {
    const lines = withLineBreaks(text).trim().split("\n");
    return isJson(text) ? lines.map((line) => line.trim().replace(/,$/, "")) : lines;
  };
  const [before, after] = texts.map(toLines);
  if (after.length === 1) return null;
  // Sets instead of a real diff, because hundreds of changes can arrive for each frame.
  const drawOnly = (tag, sign, lines, others) => {
    const common = new Set(others);
    const only = lines.filter((line) => !common.has(line)).join(", ");
    return only ? [h(tag, {}, `${sign} ${only.slice(0, SHOWN_VALUE)}`)] : [];
  };
  const parts = [...drawOnly("del", "−", before, after), ...drawOnly("ins", "+", after, before)];
  return parts.length ? parts : null;
}
