// One key: its value, the editor and its history.

import { decodeBytes } from "../api.js";
import { changeButton, confirmDeletion, dangerButton } from "../dialog.js";
import { flash, h, replace, saveFile } from "../dom.js";
import { follow } from "../follow.js";
import { duration } from "../time.js";
import { hasDraft, showEditor, whyNotEditable } from "./editor.js";
import { History } from "./history.js";
import { toFileName, toLabel, toPath, toText } from "./names.js";
import { renameButton } from "./rename.js";
import { drawTitle } from "./title.js";
import { drawValue } from "./value.js";

const ABOUT_DELETION = "You can restore it until its history is compacted.";
const ABOUT_V2_DELETION = "The v2 API keeps no history, so it cannot be restored.";

// Shows a key until `signal` aborts. `onChange` is called after each change by the user, and `onRename` with
// the name of a copy. `workers` is from affected.js, or null for a v2 key.
export function showKey(root, { source, key, workers, signal, onChange, onRename }) {
  let state = { entry: null, versions: null };
  let isEditing = false;
  const facts = h("p", { className: "muted small facts" });
  const buttons = h("div", { className: "row" });
  const content = h("div", { className: "content" });
  const bulk = h("div", { className: "content" });
  const history = new History({ source, key, signal, onChange: afterChange });
  const header = h("header", {}, drawTitle(toText(key)), buttons);
  root.replaceChildren(header, facts, workers?.element ?? "", bulk, content);

  async function read() {
    const entry = await source.read(key, state.entry, signal);
    if (state.versions && entry?.revision === state.entry?.revision) return { ...state, entry };
    const versions = (await source.history?.(key, signal)) ?? [];
    return { entry, versions };
  }

  function draw(next) {
    const [isFirst, isChanged] = [!state.versions, next.versions !== state.versions];
    state = next;
    facts.textContent = describe(next);
    if (!isChanged || isEditing) return;
    if (next.entry && hasDraft(source, key)) {
      edit();
    } else {
      drawContent();
      if (!isFirst) flash(content.querySelector("pre") ?? content.firstChild);
    }
  }

  function drawContent() {
    const { entry, versions } = state;
    const save = () => {
      const file = new Blob([decodeBytes(entry.value)], { type: "application/octet-stream" });
      saveFile(file, toFileName(key) || "value");
    };
    const editButton = changeButton("Edit", edit, { "aria-keyshortcuts": "e", title: "Edit (e)" });
    const isV3 = Boolean(source.history);
    const shown = [
      isV3 && h("a", { className: "button reads-all", href: `#/watch/${toPath(key)}` }, "Watch"),
      entry && isV3 && renameButton({ key, isFolder: false, place: bulk, onChange: afterChange, onOpen: onRename }),
      entry && (whyNotEditable(entry.value) ? h("button", { onclick: save }, "Download") : editButton),
      entry && dangerButton("Delete", askToDelete),
    ];
    replace(buttons, ...shown.filter(Boolean));
    content.replaceChildren(...(entry ? [drawValue(entry.value)] : []), history.element);
    history.update(entry?.revision ?? "0", versions);
  }

  function edit() {
    isEditing = true;
    buttons.replaceChildren();
    showEditor(content, { source, key, entry: state.entry, onClose: afterEdit });
  }

  function afterEdit(_, value) {
    isEditing = false;
    // Show the saved value right away, before the next poll returns it with its revision.
    if (value !== undefined) state = { ...state, entry: { ...state.entry, value } };
    drawContent();
    // The editor had the focus, so move it to a button.
    buttons.querySelector("[aria-keyshortcuts]")?.focus({ preventScroll: true });
    afterChange();
  }

  function askToDelete() {
    const { revision } = state.entry;
    confirmDeletion({
      name: toLabel(key),
      about: source.history ? ABOUT_DELETION : ABOUT_V2_DELETION,
      async remove(isForced) {
        const isDeleted = await (isForced ? source.removeAnyway(key) : source.remove(key, revision));
        afterChange();
        return isForced || isDeleted;
      },
    });
  }

  function afterChange() {
    readAgain();
    onChange();
  }

  const readAgain = follow(root, { read, draw, seconds: 1, signal });
}

function describe({ entry, versions }) {
  if (!entry) return versions.length ? "" : "This key does not exist.";
  const { value, revision, version, ttl } = entry;
  const obstacle = whyNotEditable(value);
  const size = Math.floor((value.replace(/=+$/, "").length * 3) / 4);
  return [
    `revision ${revision}`,
    version && `written ${version === "1" ? "once" : `${version} times`}`,
    size === 1 ? "1-byte value" : `${size.toLocaleString("en")}-byte value`,
    ttl && `expires in ${duration(ttl)}`,
    obstacle && `cannot be edited here, because it ${obstacle}`,
  ]
    .filter(Boolean)
    .join(" · ");
}
