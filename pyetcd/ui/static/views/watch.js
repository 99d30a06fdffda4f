// The changes of keys, as they happen.

import { decode, decodeBytes, stream } from "../api.js";
import { readCaller } from "../caller.js";
import { concealable } from "../conceal.js";
import { h } from "../dom.js";
import { ApiError, ignoreApiError } from "../errors.js";
import { withLineBreaks } from "../json.js";
import { fromPath, fromText, toLabel, toPath, toText } from "../keys/names.js";
import { origins } from "../keys/v3.js";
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
  let number = 0;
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
  const list = h("ol", { className: "changes" });
  const fields = h("div", { className: "row fields" }, prefix, filter, pause);
  root.append(h("h1", {}, "Watch"), h("section", { className: "card" }, fields, status, list));

  async function watch() {
    leave.abort();
    leave = new AbortController();
    const end = AbortSignal.any([signal, leave.signal]);
    const start = fromText(prefix.control.value);
    range = prefixRange(start);
    const request = { ...range, prev_kv: true };
    waiting = [];
    number = 0;
    list.replaceChildren();
    connect();
    while (!end.aborted) {
      try {
        const user = await readCaller(end);
        if (user.mayRead(start, true)) {
          await follow(request, end);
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

  // Receives changes until the connection closes, updating `request` so that the next watch resumes there.
  async function follow(request, end) {
    const changes = stream("/v3/watch", { create_request: request }, { signal: end });
    for await (const { header, created, compact_revision: oldest, events = [] } of changes) {
      if (oldest) {
        // The changes before this revision can no longer be read.
        request.start_revision = oldest;
        return;
      }
      if (created) {
        isConnected = true;
        request.start_revision ??= next(header.revision);
        showNumber();
      }
      if (events.length) request.start_revision = next(events.at(-1).kv.mod_revision);
      receive(events);
    }
  }

  const matches = (event) => contains(event, fromText(filter.control.value).toLowerCase());

  function receive(events) {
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
    status.textContent = number
      ? `${changes} since this watch started`
      : "Waiting for changes …";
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
    waiting = waiting.filter(matches);
    const items = [...list.children];
    for (const item of items) item.hidden = !matches(item.event);
    number = waiting.length + items.filter((item) => !item.hidden).length;
    showNumber();
  };
  watch();
}

const next = (revision) => String(BigInt(revision) + 1n);

function field(label, properties) {
  return h(
    "label",
    {},
    h("span", { className: "small muted" }, label),
    h("input", { spellcheck: false, ...properties }),
  );
}

function contains({ type, kv }, text) {
  const texts = [atob(kv.key), atob(kv.value ?? ""), type === "DELETE" ? "deleted" : ""];
  return texts.some((candidate) => candidate.toLowerCase().includes(text));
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
  const toLines = ({ text }) => withLineBreaks(text).trim().split("\n").map((line) => line.trim().replace(/,$/, ""));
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
