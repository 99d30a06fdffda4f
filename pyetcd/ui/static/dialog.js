// Dialogs, and the buttons that open them.

import { h } from "./dom.js";
import { ApiError, attempt, errorLine } from "./errors.js";

const DOUBLE_CLICK_MILLISECONDS = 500;

// The second half of a double click would confirm whatever the first half has brought up.
function ignoreDoubleClick(event) {
  if (event.detail < 2 || !event.target.closest("button:is(.change, .primary, .danger)")) return;
  event.preventDefault();
  event.stopPropagation();
}
addEventListener("click", ignoreDoubleClick, { capture: true });

// The element outside of dialogs that had the focus last
let opener;
addEventListener("focusin", ({ target }) => target.closest?.("dialog") || (opener = target));

// Browsers drop the focus to the top of the page if its element has been disabled or replaced.
function restoreFocus() {
  if (document.activeElement !== document.body) return;
  (opener?.isConnected ? opener : document.querySelector("main"))?.focus({ preventScroll: true });
}

// Shows a form in a dialog and returns the dialog, which closes on success. `submit` receives the FormData and a
// function for reporting progress. If it throws an ApiError, the dialog shows the error and keeps the input.
export function ask({ title, content = [], action, isDangerous = false, submit }) {
  const problem = errorLine();
  const label = typeof action === "function" ? action : () => action;
  const button = h("button", { className: isDangerous ? "danger" : "primary" }, label());
  const cancel = h("button", { type: "button", onclick: () => dialog.close() }, "Cancel");
  // Keep the dialog open while it is busy, or the user would not see the outcome.
  const setBusy = (isBusy) => (button.disabled = cancel.disabled = isBusy);
  const oncancel = (event) => {
    if (cancel.disabled) event.preventDefault();
  };

  async function onsubmit(event) {
    event.preventDefault();
    setBusy(true);
    await attempt(problem, async () => {
      await submit(new FormData(event.target), (progress) => (button.textContent = progress));
      dialog.close();
    });
    setBusy(false);
    button.textContent = label();
  }

  const buttons = h("div", { className: "row end" }, cancel, button);
  const form = h("form", { onsubmit }, h("h2", {}, title), ...content, problem, buttons);
  const onclose = () => {
    dialog.remove();
    restoreFocus();
  };
  const dialog = h("dialog", { "aria-label": title, oncancel, onclose }, form);
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

// Asks before deleting a key or a folder. `remove(isForced)` returns false if it has deleted nothing, because someone
// has written there since the dialog was opened. The user can then insist.
export function confirmDeletion({ name, about, action = "Delete", remove }) {
  let isForced = false;
  ask({
    title: `${action} ${name}?`,
    content: [h("p", {}, about)],
    action: () => (isForced ? `${action} anyway` : action),
    isDangerous: true,
    async submit() {
      if (await remove(isForced)) return;
      isForced = true;
      // Otherwise, the second half of a double click would already insist.
      await new Promise((resolve) => setTimeout(resolve, DOUBLE_CLICK_MILLISECONDS));
      throw new ApiError(`Someone has changed ${name} in the meantime, so nothing was deleted.`);
    },
  });
}

// An input with its label, and an explanation below.
export function field(label, properties, explanation = "") {
  const description = { "aria-description": explanation };
  const input = h("input", { autocomplete: "off", spellcheck: false, ...description, ...properties });
  return labelled(label, input, h("small", { "aria-hidden": true }, explanation));
}

// A drop-down list. `texts` maps values to labels: {READ: "read", WRITE: "write"}.
export function choice(label, name, texts) {
  const options = Object.entries(texts).map(([value, text]) => h("option", { value }, text));
  return labelled(label, h("select", { name }, ...options));
}

const labelled = (label, input, ...others) =>
  h("div", { className: "field" }, h("label", {}, label, input), ...others);

export function checkbox(label, properties) {
  const input = h("input", { type: "checkbox", ...properties });
  return h("label", { className: "checkbox" }, input, label);
}

// A button that is only shown if the user may change something: see `.readonly` in parts.css. If `action`
// returns a promise, the button is disabled until that settles.
export function changeButton(label, action, properties = {}) {
  async function onclick() {
    const running = action();
    if (!(running instanceof Promise)) return;
    button.disabled = true;
    await running.finally(() => (button.disabled = false));
    restoreFocus();
  }
  const button = h("button", { className: "change", onclick, ...properties }, label);
  return button;
}

// A `changeButton` that deletes or revokes something, or opens the dialog that does.
export const dangerButton = (label, onclick, properties = {}) =>
  changeButton(label, onclick, { ...properties, className: "change danger" });
