// Shows the view named by the URL fragment: #/keys/PATH is rendered by views/keys.js.
//
// All views are loaded up front, so that the UI keeps working if its member goes down.

import "./alarms.js";
import { connectSwitch } from "./conceal.js";
import { h } from "./dom.js";
import { hosts } from "./header.js";
import "./local.js";
import { canEdit } from "./settings.js";
import { showHelp } from "./shortcuts.js";
import * as cluster from "./views/cluster.js";
import * as keys from "./views/keys.js";
import * as leases from "./views/leases.js";
import * as load from "./views/load.js";
import * as locks from "./views/locks.js";
import * as users from "./views/users.js";
import * as watch from "./views/watch.js";

const VIEWS = { cluster, keys, watch, users, locks, leases, load };
const titleOf = (name) => name[0].toUpperCase() + name.slice(1);

const main = document.querySelector("main");
const links = Object.keys(VIEWS).map((name) => h("a", { href: `#/${name}` }, titleOf(name)));
links.find(({ hash }) => hash === "#/load").className = "root-only";
document.querySelector("nav").append(...links);
document.querySelector("#help").onclick = showHelp;
connectSwitch(document.querySelector("#conceal"));

// In read-only mode, hide every control that makes changes.
document.body.classList.toggle("readonly", !canEdit);
document.querySelector("#readonly").hidden = canEdit;

let leave = new AbortController();

async function navigate() {
  const [, name, path] = /^#\/([a-z]*)\/?(.*)$/s.exec(location.hash) ?? [];
  const view = name in VIEWS ? name : "cluster";
  for (const link of links) {
    if (link.hash === `#/${view}`) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  document.title = [titleOf(view), hosts, "pyetcd"].filter(Boolean).join(" · ");
  leave.abort();
  leave = new AbortController();
  const { signal } = leave;
  const root = h("section", { className: `view ${view}` });
  main.replaceChildren(root);
  try {
    await VIEWS[view].show(root, { path: path ?? "", signal });
  } catch (error) {
    if (signal.aborted) return;
    main.replaceChildren(h("p", { className: "error", role: "alert" }, error.message));
    throw error;
  }
}

addEventListener("hashchange", navigate);
// A page belongs to one session, so nothing that was loaded may outlive it.
addEventListener("session-changed", () => {
  for (const dialog of document.querySelectorAll("dialog")) {
    dialog.close();
    dialog.remove();
  }
  navigate();
});
navigate();
