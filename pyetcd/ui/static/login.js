// The login dialog. A request that requires a login is retried afterwards, so no input is lost.

import { call, getSession, setSession } from "./api.js";
import { ask, field } from "./dialog.js";

let dialog;

export function openLogin() {
  if (dialog?.open) return;
  const user = getSession()?.user ?? "";
  const name = { name: "name", required: true, autocomplete: "username", value: user };
  const password = { name: "password", type: "password", autocomplete: "current-password" };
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
  dispatchEvent(new Event("login"));
}

export function logOut() {
  setSession(null);
  // Reload, so that no data this user could read stays in memory.
  location.reload();
}

addEventListener("login-needed", openLogin);
