// Imports keys from a file, which the member parses with the same code as pyetcdctl.

import { call } from "../api.js";
import { changeButton, field } from "../dialog.js";
import { h } from "../dom.js";
import { ApiError } from "../errors.js";
import { prefixRange } from "../ranges.js";
import { readAll, toEntry } from "./batch.js";
import { describeChange, openBulkChange } from "./bulk.js";
import { fromText, keys, toFileName, toLabel, toText } from "./names.js";

// The member's limit; see pyetcd/v3/services/key_file.py.
const MAX_FILE_BYTES = 1536 * 1024;
const TOO_LARGE = "The file is larger than 1.5 MiB. Use pyetcdctl import for larger files.";

// A button that lets the user choose a file to import into `folder`. The steps are drawn in `place`, and `onChange`
// is called after each change.
export function importButton({ place, folder = "", onChange }) {
  const chosen = h("input", { type: "file", accept: ".json,.yaml,.yml", hidden: true, "aria-label": "File" });
  chosen.onchange = () => {
    const [file] = chosen.files;
    // Reset the input, so that the same file can be chosen again.
    chosen.value = "";
    if (file) showImport(file, { place, folder, onChange });
  };
  return h("span", { className: "change" }, changeButton("Import", () => chosen.click()), chosen);
}

function showImport(file, { place, folder, onChange }) {
  const form = h(
    "form",
    { className: "content" },
    field("Remove this prefix from each name", { name: "strip" }),
    field("Then add this prefix", { name: "prefix" }),
    h("div", { className: "row" }, h("button", {}, "Update preview")),
  );
  const { strip, prefix } = form.elements;
  const bulk = openBulkChange(place, { title: `Import ${file.name}`, form, onChange });
  const read = () => parse(file, fromText(strip.value), fromText(prefix.value));
  form.onsubmit = (event) => {
    event.preventDefault();
    bulk.preview(async () => plan(await read(), folder, bulk));
  };
  bulk.preview(async () => {
    const parsed = await read();
    const names = parsed.entries.map(({ key }) => key);
    if (names.some((name) => name.startsWith(folder))) return plan(parsed, folder, bulk);
    const { exported, isGuess } = exportedFolder(commonPrefix(names), file.name, folder);
    strip.value = toText(exported);
    prefix.value = toText(folder);
    const { entries, warnings } = await read();
    if (isGuess) warnings.push(`this assumes that ${toLabel(folder)} replaces ${toLabel(exported)} in each name`);
    return plan({ entries, warnings }, folder, bulk);
  });
}

// Returns the part of the keys' `common` prefix that the open `folder` should replace. An export is named after
// its folder. For a file with any other name, the best guess is the folder at the same depth as the open one.
function exportedFolder(common, fileName, folder) {
  // Relative names are kept whole.
  if (!common.startsWith("/")) return { exported: "", isGuess: false };
  const parents = [...common.matchAll(/\//g)].map(({ index }) => common.slice(0, index + 1));
  // Browsers add a number to the name of a repeated download.
  const stem = fileName.replace(/( ?\(\d+\))?\.\w+$/, "");
  const named = parents.find((parent) => (toFileName(parent) || "keys") === stem);
  if (named) return { exported: named, isGuess: false };
  const depth = folder.split("/").filter(Boolean).length;
  return { exported: parents[depth] ?? parents.at(-1), isGuess: parents.length > 1 };
}

// Returns the `entries` {key, value, lease} of a file, and `warnings` about it.
async function parse(file, strip, prefix) {
  if (file.size > MAX_FILE_BYTES) throw new ApiError(TOO_LARGE);
  const request = { name: file.name, content: await toBase64(file), strip_prefix: btoa(strip), prefix: btoa(prefix) };
  try {
    const { kvs, warnings = [] } = await call("/ui/keys/parse", request);
    return { entries: kvs.map(toEntry), warnings };
  } catch (error) {
    throw error instanceof ApiError ? new ApiError(`Cannot import ${file.name}: ${error.message}`) : error;
  }
}

function toBase64(file) {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(reader.result.split(",")[1] ?? "");
    reader.onerror = () => reject(new ApiError("The file has changed or cannot be read. Choose it again."));
    reader.readAsDataURL(file);
  });
}

async function plan({ entries, warnings }, folder, bulk) {
  // Skip leased keys. Without its lease, a lock's key would block the lock forever.
  const wanted = entries.filter(({ lease }) => !lease);
  const current = await readAll(wanted.map(({ key }) => key));
  // An existing key keeps its lease.
  const changes = wanted
    .map(({ key, value }, at) => ({ key, before: current[at], after: { value, lease: current[at]?.lease } }))
    .filter(({ before, after }) => before?.value !== after.value);
  const replaced = changes.filter(({ before }) => before).length;
  const outside = changes.filter(({ key }) => !key.startsWith(folder)).length;
  const leased = entries.length - wanted.length;
  const summary = [
    `${keys(changes.length - replaced)} new, ${keys(replaced)} changed, ${keys(wanted.length - changes.length)} unchanged.`,
    leased && `${keys(leased)} with a lease left out.`,
    outside && `Warning: this writes ${keys(outside)} outside ${toLabel(folder)}.`,
    ...warnings.map((warning) => `Warning: ${warning}.`),
  ];
  const apply = () => {
    // Keep the range as narrow as possible, because an undo needs permission for all of it.
    const common = commonPrefix(changes.map(({ key }) => key));
    const ranges = [changes.length === 1 ? { key: btoa(common) } : prefixRange(common)];
    return bulk.write(changes.map((change) => [change]), { verb: "written", ranges });
  };
  const label = `Write ${keys(changes.length)}${replaced ? `, replacing ${replaced.toLocaleString("en")}` : ""}`;
  return {
    summary: summary.filter(Boolean).join(" "),
    changes: changes.map(describeChange),
    action: changes.length ? { label, isDangerous: replaced + outside > 0, apply } : null,
  };
}

function commonPrefix(names) {
  return names.reduce((common, name) => {
    let length = 0;
    while (length < common.length && common[length] === name[length]) length += 1;
    return common.slice(0, length);
  });
}
