// The parts of the page's header that tell which cluster this is, and who the user is.

import { getSession } from "./api.js";
import { caller, readCaller } from "./caller.js";
import { h, replace } from "./dom.js";
import { ignoreApiError } from "./errors.js";
import { follow } from "./follow.js";
import { isLoginNeeded, logOut, openLogin } from "./login.js";
import { localServer, memberUrls } from "./settings.js";

const clientUrls = localServer?.clientUrls ?? memberUrls;
// The members' host names, which identify a cluster to people better than its ID does
export const hosts = [...new Set(clientUrls.map((url) => url.replace(/^\w+:\/\/|:\d+$/g, "")))].sort().join(", ");

const ABOUT_UNKNOWN = "Your credentials name a user that does not exist. A user with the root role can add it.";

const [cluster, session] = ["#cluster", "#session"].map((id) => document.querySelector(id));
// This signal is never aborted.
const { signal } = new AbortController();

function draw() {
  const { clusterId, name, isRoot, isUnknown } = caller;
  document.body.classList.toggle("root", isRoot);
  cluster.title = clientUrls.join("\n");
  replace(cluster, h("span", {}, hosts), h("span", { className: "muted" }, clusterId && `cluster ${clusterId}`));
  const user = isUnknown
    ? h("span", { className: "bad", title: ABOUT_UNKNOWN }, `no user ${name || "for this certificate"}`)
    : h("span", { title: `Logged in as ${name}` }, name);
  // If the user closes the dialog, for example to copy something, this button opens it again.
  if (isLoginNeeded) replace(session, h("button", { className: "primary", onclick: openLogin }, "Log in"));
  else if (!name && !isUnknown) replace(session);
  else if (getSession()) replace(session, user, h("button", { onclick: logOut }, "Log out"));
  else replace(session, user, h("button", { onclick: openLogin }, "Switch user"));
}

// The current view reports any errors.
const read = () => (document.hidden ? null : readCaller(signal).catch(ignoreApiError));
const readAgain = follow(h("div"), { read, draw: () => {}, seconds: 5, signal });

addEventListener("caller", draw);
addEventListener("session-changed", draw);
addEventListener("login", readAgain);
document.addEventListener("visibilitychange", readAgain);
draw();
