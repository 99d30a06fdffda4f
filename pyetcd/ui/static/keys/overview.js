// The overview of a folder: its values or their sizes, its recent changes, and actions on all of its keys.

import { caller } from "../caller.js";
import { ask, changeButton, choice, confirmDeletion, dangerButton } from "../dialog.js";
import { h, replace, saveFile } from "../dom.js";
import { attempt, errorLine } from "../errors.js";
import { followScan } from "../follow.js";
import { drawComparison } from "./compare.js";
import { FORMATS, writeFile } from "./files.js";
import { importButton } from "./import.js";
import { bytes, keys, toFileName, toLabel, toPath, toText } from "./names.js";
import { drawPast } from "./past.js";
import { drawRecent } from "./recent.js";
import { renameButton } from "./rename.js";
import { drawTable } from "./table.js";
import { drawTitle } from "./title.js";
import { aboutLeft } from "./v3.js";

// The v2 API does not list hidden keys.
const ABOUT_HIDDEN =
  " Keys whose names begin with an underscore are hidden: they are deleted too, and Undo does not restore them.";

const ABOUT_DENIED = "Permission denied: this folder has no keys that you may read.";
const ABOUT_SIZES = "Sizes are memory use: the name and current value of each key, plus 200 bytes of overhead.";

// Shows a folder, where "" means all keys. `onOpen(child)` is called when a child is chosen, and `onChange` after
// each change by the user. With `showsSizes`, it starts with the sizes instead of the values. `workers` is from
// affected.js, or null for v2 keys.
export function showFolder(root, { source, folder, showsSizes = !folder, workers, signal, onOpen, onChange }) {
  const [problem, undoProblem] = [errorLine(), errorLine()];
  const facts = h("p", { className: "muted small", role: "status" }, "Measuring …");
  const bulk = h("div", { className: "content" });
  const largest = h("div", { className: "content" });
  const buttons = h("div", { className: "row" });
  const title = folder ? toText(folder) : `All ${source.name} keys`;
  const values = h("div", { className: "content" });
  const toggle = h("button", { className: "link small", onclick: () => choose(!showsSizes) });
  // Ends the polls for the values and the recent changes
  let leaveValues;
  // The functions that refresh them at once
  let refreshers = [];
  const announce = () => {
    onChange();
    for (const refresh of refreshers) refresh();
  };
  const afterChange = () => {
    announce();
    measure();
  };
  const past = source.history ? [drawPast({ folder, signal, onChange: afterChange })] : [];
  if (source.history && folder) past.push(drawComparison({ folder, signal }));
  const header = h("header", {}, drawTitle(title), buttons);
  const about = h("div", { className: "row facts" }, facts, toggle);
  root.replaceChildren(header, problem, undoProblem, about, bulk, workers?.element ?? "", values, largest, ...past);
  let usage;
  let measuring;
  choose(showsSizes);
  measure();

  function choose(sizes) {
    showsSizes = sizes;
    toggle.textContent = sizes ? "Show values" : "Show sizes";
    largest.hidden = !sizes;
    leaveValues?.abort();
    leaveValues = new AbortController();
    const options = { source, folder, workers, signal: AbortSignal.any([signal, leaveValues.signal]), onOpen };
    const parts = sizes ? [] : [drawTable(options)];
    if (!sizes && source.history) parts.push(drawRecent({ ...options, onChange: afterChange }));
    values.replaceChildren(...parts.map(({ element }) => element));
    refreshers = parts.map(({ refresh }) => refresh);
  }

  // Shows the sizes, followed by `note`, and keeps them up to date.
  function measure(note = "") {
    measuring?.abort();
    measuring = new AbortController();
    const end = AbortSignal.any([signal, measuring.signal]);
    let wasEmpty;
    const draw = (measured) => {
      usage = measured;
      facts.textContent = (usage.count ? describe(usage) : whyEmpty(source, folder)) + note;
      // Keep the buttons if possible, because the user may be choosing a file to import.
      if (wasEmpty !== !usage.count) drawButtons();
      wasEmpty = !usage.count;
      drawLargest();
    };
    followScan(problem, { read: () => source.usage(folder, end), draw, signal: end });
  }

  function drawButtons() {
    const watch = h("a", { className: "button reads-all", href: `#/watch/${toPath(folder)}` }, "Watch");
    const onclick = () => askToExport(source, folder, usage.count, signal);
    const save = h("button", { className: "reads-all", onclick }, "Export");
    const load = importButton({ place: bulk, folder, onChange: afterChange });
    const openCopy = (key) => onOpen({ key, isFolder: true });
    const rename = renameButton({ key: folder, isFolder: true, place: bulk, onChange: afterChange, onOpen: openCopy });
    const remove = dangerButton("Delete", () => attempt(undoProblem, askToDelete, signal));
    remove.classList.add("writes-all");
    buttons.replaceChildren(
      ...(source.history ? [watch, load] : []),
      ...(usage.count ? [save] : []),
      ...(usage.count && folder && source.history ? [rename] : []),
      ...(usage.count && folder ? [remove] : []),
    );
  }

  function drawLargest() {
    const rows = usage.largest.map((child) => drawChild(child, usage.size));
    const about = source.history ? h("p", { className: "muted small" }, ABOUT_SIZES) : "";
    replace(largest, ...(rows.length ? [h("h3", {}, "Largest first"), about, ...rows] : []));
  }

  function drawChild(child, total) {
    const name = toLabel(child.key.slice(folder.length)) || "(no name)";
    const open = h("button", { className: "link grow", onclick: () => onOpen({ ...child, showsSizes }) }, name);
    const share = h("progress", { max: total, value: child.size, "aria-label": `Share of ${name}` });
    const size = child.isFolder ? describe(child) : bytes(child.size);
    return h("div", { className: "row usage" }, open, h("small", {}, size), share);
  }

  async function askToDelete() {
    const { count, revision } = await source.countFolder(folder, signal);
    confirmDeletion({
      name: toLabel(folder),
      about: `This deletes ${keys(count)}. You can undo it.${source.history ? "" : ABOUT_HIDDEN}`,
      async remove(isForced) {
        const deleted = await source.removeFolder(folder, isForced ? undefined : revision);
        if (deleted) offerUndo(deleted);
        return Boolean(deleted);
      },
    });
  }

  function offerUndo({ count, undo }) {
    // A new measurement would remove the Undo button.
    measuring.abort();
    announce();
    const restore = async () => {
      const showDone = (done) => {
        facts.textContent = `Restored ${done.toLocaleString("en")} of ${keys(count)} …`;
      };
      showDone(0);
      const left = await undo(showDone);
      announce();
      measure(aboutLeft(left));
    };
    const button = changeButton("Undo", () => attempt(undoProblem, restore, signal), { className: "change primary" });
    buttons.replaceChildren(button);
    facts.textContent = `${keys(count)} deleted.`;
    largest.replaceChildren();
    button.focus();
  }
}

// Asks for a format, and saves the `count` keys of a folder as a file.
export function askToExport(source, folder, count, signal) {
  ask({
    title: `Export ${keys(count)}`,
    content: [choice("Format", "format", FORMATS), h("p", {}, "To import a file above 1.5 MiB again, use pyetcdctl import.")],
    action: "Export",
    async submit(form) {
      const format = form.get("format");
      const parts = await writeFile(source.entries(folder, { signal }), format);
      saveFile(new Blob(parts, { type: "text/plain" }), `${toFileName(folder) || "keys"}.${format}`);
    },
  });
}

// A member counts only the keys that the user may read.
const whyEmpty = (source, folder) =>
  !source.history || caller.mayRead(folder, true) ? "There are no keys here." : ABOUT_DENIED;

const describe = ({ count, size }) => `${keys(count)} · ${bytes(size)}`;
