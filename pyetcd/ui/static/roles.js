// Roles: sets of permissions, which users can have.

import { encode } from "./api.js";
import { ROOT } from "./caller.js";
import { ask, changeButton, choice, dangerButton, field } from "./dialog.js";
import { card, h } from "./dom.js";
import { ApiError } from "./errors.js";
import { fromText } from "./keys/names.js";
import { describeRange, prefixRange } from "./ranges.js";

// The API omits READ, because it is the enum's default value.
const KINDS = { READ: "read", WRITE: "write", READWRITE: "read and write" };
const EXTENTS = { prefix: "All keys that begin with", key: "Only the key", all: "All keys" };

// `change(path, body)` sends a change to the API.
export function rolesCard({ roles }, change) {
  const add = changeButton("Add role", () => editRole(null, change));
  const items = roles.map((role) => roleItem(role, change));
  return card("Roles", add, items, "There are no roles. A role lets its users read or write some keys.");
}

function roleItem({ name, permissions }, change) {
  const lines = permissions.map((permission) => permissionLine(name, permission, change));
  const buttons = [
    changeButton("Add permission", () => editRole(name, change), {
      "aria-label": `Add permission to ${name}`,
    }),
    dangerButton("Delete", () => deleteRole(name, change), { "aria-label": `Delete role ${name}` }),
  ];
  if (name === ROOT) lines.push("may do everything");
  else if (lines.length === 0) lines.push("may do nothing");
  return h(
    "li",
    {},
    h("strong", {}, name),
    h("div", { className: "grow" }, ...lines),
    h("div", { className: "actions" }, ...(name === ROOT ? [] : buttons)),
  );
}

function permissionLine(role, { permType = "READ", key, range_end }, change) {
  const [extent, text] = describeRange({ key, range_end });
  const permission = `${KINDS[permType]} ${extent}`;
  const revoke = () =>
    ask({
      title: `Revoke this permission from ${role}?`,
      content: [h("p", {}, `${permission} `, h("code", {}, text))],
      action: "Revoke",
      isDangerous: true,
      submit: () => change("role/revoke", { role, key, range_end }),
    });
  const label = { "aria-label": `Revoke from ${role}: ${permission} ${text}` };
  const button = dangerButton("Revoke", revoke, label);
  return h("div", {}, `${permission} `, h("code", {}, text), " ", button);
}

// Adds a role with a permission, or a permission to the role with this name.
function editRole(role, change) {
  ask({
    title: role ? `Add a permission to ${role}` : "Add a role",
    content: [
      role ? "" : field("Name", { name: "name", required: true }),
      choice("Its users may", "permType", KINDS),
      choice("Keys", "extent", EXTENTS),
      field("Key", { name: "key" }),
    ],
    action: "Add",
    async submit(form) {
      const [key, permType] = [form.get("key"), form.get("permType")];
      const extent = form.get("extent");
      if (extent !== "all" && !key) throw new ApiError("Type a key, or choose all keys.");
      const name = role ?? form.get("name");
      if (!role) await change("role/add", { name });
      const range = extent === "key" ? { key: encode(key) } : prefixRange(extent === "all" ? "" : fromText(key));
      await change("role/grant", { name, perm: { permType, ...range } });
    },
  });
}

function deleteRole(role, change) {
  ask({
    title: `Delete the role ${role}?`,
    content: [h("p", {}, "Its users lose its permissions immediately.")],
    action: "Delete",
    isDangerous: true,
    submit: () => change("role/delete", { role }),
  });
}
