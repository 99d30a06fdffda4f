// Keyboard shortcuts. Each one focuses or clicks the element with the matching `aria-keyshortcuts`.

import { h } from "./dom.js";

const TEXTS = {
  "/": "Search the keys",
  "e": "Edit the current key",
  "n": "Write a new key",
  "?": "Show this list",
};
const MORE = [
  ["↓ ↑ Enter", "Choose a key in the tree, or in the results of a search"],
  ["→ ←", "Open and close a folder"],
  ["Ctrl S", "Save the value being edited"],
  ["Esc", "Leave the editor, if nothing has changed"],
];
const KEYS_VIEW = "#/keys";

addEventListener("keydown", (event) => {
  const isTyping = event.target.closest?.("input, textarea, select, dialog[open]");
  const { key } = event;
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey || !(key in TEXTS)) return;
  event.preventDefault();
  if (key === "?") showHelp();
  else if (!use(key) && key !== "e" && !location.hash.startsWith(KEYS_VIEW)) {
    // The view is only rendered after the URL has changed.
    addEventListener("hashchange", () => use(key), { once: true });
    location.hash = KEYS_VIEW;
  }
});

// Returns whether the view has an element for this key.
function use(key) {
  const elements = document.querySelectorAll(`[aria-keyshortcuts="${key}"]`);
  const element = [...elements].find((candidate) => candidate.checkVisibility());
  if (element?.localName === "input") element.select();
  else element?.click();
  return element !== undefined;
}

export function showHelp() {
  const rows = [...Object.entries(TEXTS), ...MORE].map(([key, text]) =>
    h("div", { className: "row" }, h("kbd", {}, key), h("span", { className: "grow" }, text)),
  );
  const close = h("div", { className: "row end" }, h("button", {}, "Close"));
  const list = h("div", { className: "keys" }, ...rows);
  const form = h("form", { method: "dialog" }, h("h2", {}, "Keyboard"), list, close);
  const dialog = h("dialog", { "aria-label": "Keyboard", onclose: () => dialog.remove() }, form);
  document.body.append(dialog);
  dialog.showModal();
}
