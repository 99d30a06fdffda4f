// Buttons that copy a key, a value, a link or a command to the clipboard.

import { h, svg } from "./dom.js";

const SHOWN_MILLISECONDS = 1500;
const ICONS = {
  copy: "M5.5 5.5V2.5h8v8h-3M2.5 5.5h8v8h-8z",
  link: "M6.5 9.5l3-3M7 4.5l1.5-1.5a3 3 0 014.5 4.5L11.5 9M9 11.5L7.5 13A3 3 0 013 8.5L4.5 7",
  done: "M3 8.5l3.5 3.5L13 4.5",
};

// Returns an icon button that copies the result of `getText`. `label` describes what it copies.
export function copyButton(label, getText, icon = "copy") {
  const path = svg("path", { d: ICONS[icon] });
  const drawing = svg("svg", { viewBox: "0 0 16 16", "aria-hidden": "true" }, path);
  const properties = { type: "button", className: "icon", title: label, "aria-label": label };
  const button = h("button", { ...properties, onclick: () => copy() }, drawing);
  const show = (text, name) => {
    button.title = text;
    button.ariaLabel = text;
    path.setAttribute("d", ICONS[name]);
  };
  async function copy() {
    if (!(await write(getText(), button))) return show("The browser does not allow this", icon);
    show("Copied", "done");
    setTimeout(() => show(label, icon), SHOWN_MILLISECONDS);
  }
  return button;
}

// Wraps an element with a button that copies `text`.
export const copyable = (element, label, text) =>
  h("div", { className: "copyable" }, element, copyButton(label, () => text));

// Returns whether the browser has copied the text.
async function write(text, button) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // Without TLS, the Clipboard API is only available on localhost.
  }
  const area = h("textarea", { value: text, className: "unseen" });
  // Inside a dialog, only its own elements can be selected.
  button.after(area);
  area.select();
  const isCopied = document.execCommand("copy");
  area.remove();
  button.focus();
  return isCopied;
}
