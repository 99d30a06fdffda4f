// Users and roles, and whether authentication is on.

import { call } from "../api.js";
import { ROOT, readCaller } from "../caller.js";
import { ask, changeButton, checkbox, dangerButton, field } from "../dialog.js";
import { card, h, replace } from "../dom.js";
import { ApiError } from "../errors.js";
import { follow } from "../follow.js";
import { rolesCard } from "../roles.js";

export function show(root, { signal }) {
  const content = h("div", { className: "view" });
  root.append(h("h1", {}, "Users and roles"), content);

  function draw(state) {
    content.classList.toggle("readonly", !state.isComplete);
    replace(content, authCard(state, change), usersCard(state, change), rolesCard(state, change));
  }

  async function change(path, body) {
    await call(`/v3/auth/${path}`, body);
    readAgain();
  }

  const readAgain = follow(root, { read: (last) => read(last, signal), draw, seconds: 3, signal });
}

// Returns {isEnabled, revision, users, roles, isComplete}. Only users with the root role may see other users.
// `last` is the previous result, which is reused if the auth revision has not changed.
async function read(last, signal) {
  const get = (path, body) => call(`/v3/auth/${path}`, body, { signal });
  const readUser = async (name) => ({ name, roles: (await get("user/get", { name })).roles ?? [] });
  const readRole = async (name) => ({
    name,
    permissions: name === ROOT ? [] : ((await get("role/get", { role: name })).perm ?? []),
  });
  const { name, isRoot } = await readCaller(signal);
  if (!isRoot) {
    const user = await readUser(name);
    const roles = await Promise.all(user.roles.map(readRole));
    return { isEnabled: true, users: [user], roles, isComplete: false };
  }
  const { enabled: isEnabled = false, authRevision: revision } = await get("status");
  if (last?.revision === revision) return { ...last, isEnabled };
  const { users = [] } = await get("user/list");
  const { roles = [] } = await get("role/list");
  return {
    isEnabled,
    revision,
    users: await Promise.all(users.map(readUser)),
    roles: await Promise.all(roles.map(readRole)),
    isComplete: true,
  };
}

// ------------------------------------------------------------------------------- authentication

function authCard({ isEnabled, isComplete, users }, change) {
  if (!isComplete) {
    const text = "You can only see your own user. Users with the root role can see and change all of them.";
    return h("p", { className: "notice" }, text);
  }
  const text = isEnabled
    ? "Authentication is on. Only users can read and change keys."
    : "Authentication is off. Anyone who can reach this cluster can read and change all keys.";
  const button = isEnabled
    ? dangerButton("Turn off", () => disable(change))
    : changeButton("Turn on", () => enable(users, change));
  return h("section", { className: "card row" }, h("p", { className: "grow" }, text), button);
}

function enable(users, change) {
  const root = users.find(({ name }) => name === ROOT);
  const password = { type: "password", required: true, autocomplete: "new-password" };
  const v2 = "If the v2 API is in use, it stays open. Enable its own users too, or pass --enable-v2=false.";
  ask({
    title: "Turn authentication on",
    content: [
      h("p", {}, "The user root may do everything. Choose its password, and log in with it."),
      field("Root password", { name: "password", ...password }),
      field("Repeat the password", { name: "again", ...password }),
      h("p", { className: "muted small" }, v2),
    ],
    action: "Turn on",
    async submit(form) {
      const [password, again] = [form.get("password"), form.get("again")];
      if (password !== again) throw new ApiError("The passwords do not match.");
      await change(root ? "user/changepw" : "user/add", { name: ROOT, password });
      if (!root?.roles.includes(ROOT)) await change("user/grant", { user: ROOT, role: ROOT });
      await change("enable");
    },
  });
}

function disable(change) {
  ask({
    title: "Turn authentication off?",
    content: [h("p", {}, "Anyone who can reach this cluster can then read and change all keys.")],
    action: "Turn off",
    isDangerous: true,
    submit: () => change("disable"),
  });
}

// ---------------------------------------------------------------------------------------- users

function usersCard({ users, roles }, change) {
  const names = [...new Set([ROOT, ...roles.map(({ name }) => name)])];
  const add = changeButton("Add user", () => editUser(null, names, change));
  const items = users.map((user) => {
    const badges = user.roles.map((role) => h("span", { className: "badge" }, role));
    const label = (action) => ({ "aria-label": `${action} ${user.name}` });
    return h(
      "li",
      {},
      h("strong", {}, user.name),
      h("div", { className: "row grow" }, ...(badges.length ? badges : ["no role"])),
      h(
        "div",
        { className: "actions" },
        changeButton("Edit", () => editUser(user, names, change), label("Edit")),
        dangerButton("Delete", () => deleteUser(user, change), label("Delete")),
      ),
    );
  });
  return card("Users", add, items, "There are no users.");
}

// Adds a user, or changes an existing one.
function editUser(user, roles, change) {
  const has = (role) => user?.roles.includes(role) ?? false;
  const explanation = user
    ? "Leave this empty to keep the password."
    : "Without a password, the user can log in only with a client certificate.";
  const password = { name: "password", type: "password", autocomplete: "new-password" };
  const boxes = roles.map((role) =>
    checkbox(role, { name: "role", value: role, checked: has(role) }),
  );
  ask({
    title: user ? `Edit ${user.name}` : "Add a user",
    content: [
      user ? "" : field("Name", { name: "name", required: true }),
      field("Password", password, explanation),
      h("fieldset", {}, h("legend", {}, "Roles"), ...boxes),
    ],
    action: user ? "Save" : "Add",
    async submit(form) {
      const name = user?.name ?? form.get("name");
      const password = form.get("password");
      if (!user) await change("user/add", { name, password, options: { no_password: !password } });
      const chosen = form.getAll("role");
      for (const role of roles) {
        if (chosen.includes(role) && !has(role)) await change("user/grant", { user: name, role });
        if (!chosen.includes(role) && has(role)) await change("user/revoke", { name, role });
      }
      // This comes last, because it ends that user's sessions, which may include this one.
      if (user && password) await change("user/changepw", { name, password });
    },
  });
}

function deleteUser({ name }, change) {
  ask({
    title: `Delete the user ${name}?`,
    action: "Delete",
    isDangerous: true,
    submit: () => change("user/delete", { name }),
  });
}
