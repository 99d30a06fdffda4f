// The login dialog, and the beginning and end of a session.

import { call, getSession, setSession } from "./api.js";
import { endSession } from "./caller.js";
import { ask, field } from "./dialog.js";
import { h } from "./dom.js";

// Members reject this token. Without any, a client certificate would log the page in as its own user.
const LOGGED_OUT = "logged-out";
const ABOUT_END = "Your session has ended. A change that you were about to make has not been saved.";

export let isLoginNeeded = false;
let dialog;

export function openLogin() {
  if (dialog?.open) return;
  const user = getSession()?.user ?? "";
  const name = { name: "name", required: true, autocomplete: "username", value: user };
  const password = { name: "password", type: "password", autocomplete: "current-password" };
  dialog = ask({
    title: "Log in",
    content: [isLoginNeeded && user ? h("p", {}, ABOUT_END) : "", field("Name", name), field("Password", password)],
    action: "Log in",
    submit: logIn,
  });
}

async function logIn(form) {
  const [name, password] = [form.get("name"), form.get("password")];
  const { token } = await call("/v3/auth/authenticate", { name, password });
  setSession({ user: name, token });
  isLoginNeeded = false;
  endSession();
  dispatchEvent(new Event("login"));
}

export function logOut() {
  setSession({ token: LOGGED_OUT });
  // Reload, so that no data this user could read stays in memory.
  location.reload();
}

addEventListener("login-needed", () => {
  if (!isLoginNeeded) {
    isLoginNeeded = true;
    endSession();
  }
  openLogin();
});
