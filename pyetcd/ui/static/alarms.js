// Alarms. They concern the whole cluster, so they are shown above every view.

import { call } from "./api.js";
import { ask, changeButton } from "./dialog.js";
import { h, replace } from "./dom.js";
import { follow } from "./follow.js";

const TEXTS = {
  NOSPACE:
    "The keys have reached the quota, so the cluster refuses new ones. Delete keys, or raise" +
    " --quota-backend-bytes or the available memory, whichever the log names. The alarm then clears within 20 seconds.",
  CORRUPT:
    "The data may be damaged, so the cluster refuses all changes. Clear the alarm once you have" +
    " checked the data.",
};

const place = document.querySelector("#alarms");
// This signal is never aborted.
const { signal } = new AbortController();

async function read() {
  try {
    return (await call("/v3/maintenance/alarm", {}, { signal })).alarms ?? [];
  } catch {
    // The current view already reports the error.
    return [];
  }
}

const draw = (alarms) => replace(place, ...alarms.map(notice));

function notice({ alarm, memberID }) {
  const end = () =>
    ask({
      title: `Clear the ${alarm} alarm?`,
      content: [h("p", {}, "It will be raised again if the cause persists.")],
      action: "Clear alarm",
      async submit() {
        await call("/v3/maintenance/alarm", { action: "DEACTIVATE", alarm, memberID });
        readAgain();
      },
    });
  return h(
    "div",
    { className: "alarm row" },
    h("strong", {}, alarm),
    h("span", { className: "grow" }, TEXTS[alarm]),
    ...(alarm === "NOSPACE" ? [h("a", { href: "#/keys/?all" }, "What is using the space?")] : []),
    changeButton("Clear alarm", end, { className: "change root-only" }),
  );
}

const readAgain = follow(place, { read, draw, seconds: 5, signal });
