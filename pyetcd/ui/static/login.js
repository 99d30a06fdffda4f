// The login dialog. A request that requires a login is retried afterwards, so no input is lost.

import { call, getSession, setSession } from "./api.js";
import { ask, field } from "./dialog.js";
import { h } from "./dom.js";

const place = document.querySelector("#session");
let dialog;

function open() {
  if (dialog?.open) return;
  const user = getSession()?.user ?? "";
  const name = { name: "name", required: true, autocomplete: "username", value: user };
  const password = { name: "password", type: "password", autocomplete: "current-password" };
  // If the user closes the dialog, for example to copy something, this button opens it again.
  place.replaceChildren(h("button", { className: "primary", onclick: open }, "Log in"));
  dialog = ask({
    title: "Log in",
    content: [field("Name", name), field("Password", password)],
    action: "Log in",
    submit: logIn,
  });
  dialog.addEventListener("close", () => dispatchEvent(new Event("login-closed")));
}

async function logIn(form) {
  const [name, password] = [form.get("name"), form.get("password")];
  const { token } = await call("/v3/auth/authenticate", { name, password });
  setSession({ user: name, token });
  showUser();
  dispatchEvent(new Event("login"));
}

function logOut() {
  setSession(null);
  // Reload, so that no data this user could read stays in memory.
  location.reload();
}

function showUser() {
  const user = getSession()?.user;
  place.replaceChildren();
  if (user) place.append(h("span", {}, user), h("button", { onclick: logOut }, "Log out"));
}

addEventListener("login-needed", open);
showUser();
