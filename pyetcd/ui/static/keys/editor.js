// The key editor. If someone else changes the key concurrently, the user chooses a version.

import { decode, encode, getSession } from "../api.js";
import { caller } from "../caller.js";
import { changeButton } from "../dialog.js";
import { drawDiff } from "../diff.js";
import { h } from "../dom.js";
import { ApiError, attempt, errorLine } from "../errors.js";
import { editable, isJson, isValidJson } from "../json.js";
import { readable } from "../readable.js";
import { fromText, toText } from "./names.js";

const ABOUT_MASK = "Turn off “Hide values” to see what you type.";

// Unsaved drafts {name, text, entry}, by key. They survive navigating to another key, and a new login by their author.
const drafts = new Map();
let author;
addEventListener("login", () => getSession().user === author || drafts.clear());
// Have the browser ask for confirmation before the drafts are lost.
addEventListener("beforeunload", (event) => drafts.size && event.preventDefault());
export const hasDraft = (source, key) => drafts.has(source.idOf(key));

// Returns why an edit would damage a value, or "".
export function whyNotEditable(value) {
  const { text, isText } = decode(value);
  if (!isText || readable(value).about) return "is binary";
  // A textarea normalizes line endings.
  const isMixed = new Set(text.match(/\r\n|\r|\n/g)).size > 1 || /\r(?!\n)/.test(text);
  return isMixed ? "has mixed line endings" : "";
}

// `entry` is the version that the user has seen. Without `key`, the user enters a new name, prefilled with
// `folder`. When the editor closes, `onClose` receives the key and its new value, if any; or null if nothing was saved.
export function showEditor(root, { source, key = null, entry = null, folder = "", onClose }) {
  const id = source.idOf(key ?? "");
  const draft = drafts.get(id);
  const name = h("input", {
    "aria-label": "Key",
    placeholder: "/app/color",
    spellcheck: false,
    hidden: key !== null,
    value: draft?.name ?? toText(key ?? folder),
    onkeydown: onKey,
    oninput() {
      // What the user has seen belongs to another key.
      seen = null;
      if (drafts.has(id)) saveDraft();
    },
  });
  const target = () => key ?? fromText(name.value);
  let seen = draft?.entry ?? entry;
  const original = decode(seen?.value).text;
  const { shown, toText: fromShown } = editable(original);
  const area = h("textarea", {
    className: "masked",
    "aria-label": "Value",
    placeholder: "Value",
    spellcheck: false,
    value: draft?.text ?? shown,
    onkeydown: onKey,
    oninput: saveDraft,
  });
  const toValue = () => {
    const text = fromShown(area.value);
    return original.includes("\r\n") ? text.replaceAll("\n", "\r\n") : text;
  };
  // The text that the user has been warned about and may now save, although it is no longer valid JSON
  let confirmed = null;
  const problem = errorLine();
  const saveButton = (label) => changeButton(label, onSave, { className: "primary" });
  const cancel = h("button", { onclick: () => close(null) }, "Cancel");
  const buttons = h("div", { className: "row" }, saveButton("Save"), cancel);
  drawEditor();

  function drawEditor() {
    const note = h("p", { className: "small muted while-concealed" }, ABOUT_MASK);
    root.replaceChildren(name, area, note, problem, buttons);
    (key === null ? name : area).focus({ preventScroll: true });
  }

  function onKey(event) {
    if (event.key === "s" && (event.ctrlKey || event.metaKey)) buttons.firstChild.click();
    else if (event.key === "Escape" && area.value === shown) close(null);
    else return;
    event.preventDefault();
  }

  function saveDraft() {
    author = caller.name;
    drafts.set(id, { name: name.value, text: area.value, entry: key === null ? null : seen });
  }

  async function onSave() {
    // Without a leader, saving can take several seconds.
    root.ariaBusy = name.readOnly = area.readOnly = cancel.disabled = true;
    await attempt(problem, save).finally(() => (root.ariaBusy = name.readOnly = area.readOnly = cancel.disabled = false));
  }

  async function save() {
    const text = toValue();
    if (key === null && folder && target() === folder) throw new ApiError("Type a name after the folder.");
    if (isJson(original) && !isValidJson(text) && confirmed !== text) {
      confirmed = text;
      throw new ApiError("This is no longer valid JSON. To save it anyway, save again.");
    }
    const value = encode(text);
    while (!(await source.write(target(), value, seen?.revision ?? "0"))) {
      const base = seen;
      seen = await source.read(target());
      // An attempt whose response was lost may have written it.
      if (seen?.value === value) break;
      // Right after the user's own change, the editor has its value, but not yet its revision.
      if (!base || seen?.value !== base.value) return showConflict();
    }
    close(target(), value);
  }

  function showConflict() {
    const [theirs, mine] = [decode(seen?.value).text, toValue()];
    const column = (title, kinds) =>
      h("div", {}, h("h3", {}, title), drawDiff(theirs, mine, kinds));
    let text = "This key was deleted while you edited it. Do you want to keep it?";
    if (entry?.ttl !== undefined) text += " It would no longer expire.";
    if (seen) text = "Someone else has changed this key. Which version do you want to keep?";
    if (key === null) text = "This key exists. Which version do you want to keep?";
    const conflict = h(
      "div",
      { className: "conflict" },
      h("p", { className: "notice", role: "alert", tabIndex: -1 }, text),
      h(
        "div",
        { className: "columns" },
        column(
          seen ? `In the cluster, revision ${seen.revision}` : "In the cluster: deleted",
          " -",
        ),
        column("Yours", " +"),
      ),
      h(
        "div",
        { className: "row" },
        saveButton("Save my version"),
        h("button", { onclick: () => close(target()) }, "Keep the cluster's version"),
        h("button", { onclick: drawEditor }, "Keep editing mine"),
      ),
    );
    root.replaceChildren(conflict, problem);
    conflict.firstChild.focus({ preventScroll: true });
  }

  function close(saved, value) {
    drafts.delete(id);
    onClose(saved, value);
  }
}
