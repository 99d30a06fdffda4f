// Imports keys from a file, which the member parses with the same code as pyetcdctl.

import { call } from "../api.js";
import { concealable } from "../conceal.js";
import { changeButton, checkbox, field } from "../dialog.js";
import { h } from "../dom.js";
import { ApiError } from "../errors.js";
import { prefixRange } from "../ranges.js";
import { isAtomic, readAll, toEntry } from "./batch.js";
import { SHOWN, describeChange, openBulkChange } from "./bulk.js";
import { findStaleItems, groupByList } from "./lists.js";
import { asFolder, fromText, keys, toFileName, toLabel, toText } from "./names.js";

// The member's limit; see pyetcd/v3/services/key_file.py.
const MAX_FILE_BYTES = 1536 * 1024;
const CHOOSE_PREFIXES = "Enter the prefixes to remove and to add, if any, and update the preview.";
const TOO_LARGE = "The file is larger than 1.5 MiB. Use pyetcdctl import for larger files.";
const NOT_ATOMIC =
  "This change does not fit one transaction. Import the file without deleting first, or use pyetcdctl import --prune.";
const NO_SCOPE = "To delete keys, open a folder or add a prefix, and import at least one key into it.";
const ROOT_SCOPE = "Deleting requires a folder or a prefix other than /, because it would delete all other keys.";
const PAGE_KEYS = 500;
const NAMED_KEYS = 10;

// A button that lets the user choose a file to import into `folder`. The steps are drawn in `place`, and `onChange`
// is called after each change.
export function importButton({ place, folder = "", onChange }) {
  // Any file can be chosen, because no list of extensions covers names such as .env.production.
  const chosen = h("input", { type: "file", hidden: true, "aria-label": "File" });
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
    checkbox("Delete the keys that the file lacks", { name: "prune", onchange: () => form.requestSubmit() }),
    h("div", { className: "row" }, h("button", {}, "Update preview")),
  );
  const { strip, prefix, prune } = form.elements;
  const bulk = openBulkChange(place, { title: `Import ${file.name}`, form, onChange });
  const read = () => parse(file, fromText(strip.value), fromText(prefix.value));
  const planFor = (parsed) =>
    plan(parsed, { folder, scope: asFolder(fromText(prefix.value)) || folder, prunes: prune.checked }, bulk);
  form.onsubmit = (event) => {
    event.preventDefault();
    bulk.preview(async () => planFor(await read()));
  };
  bulk.preview(async () => {
    const parsed = await read();
    const names = parsed.entries.map(({ key }) => key);
    const isInside = (name) => name.startsWith(folder);
    if (names.every(isInside)) return planFor(parsed);
    if (parsed.hasPaths && names.some(isInside)) {
      throw new ApiError(`Only some of the names in this file begin with ${toLabel(folder)}. ${CHOOSE_PREFIXES}`);
    }
    // A section of a settings file is no exported folder, even if the file is named after it.
    const { exported, isGuess } = exportedFolder(parsed.hasPaths ? commonPrefix(names) : "", file.name, folder);
    strip.value = toText(exported);
    prefix.value = toText(folder);
    const moved = await read();
    if (isGuess) moved.warnings.push(`this assumes that ${toLabel(folder)} replaces ${toLabel(exported)} in each name`);
    return planFor(moved);
  });
}

// Returns the part of the keys' `common` prefix that the open `folder` should replace. An export is named after
// its folder. For a file with any other name, the best guess is the folder at the same depth as the open one.
function exportedFolder(common, fileName, folder) {
  const parents = [...common.matchAll(/\//g)].map(({ index }) => common.slice(0, index + 1));
  // Browsers add a number to the name of a repeated download.
  const stem = fileName.replace(/( ?\(\d+\))?\.\w+$/, "");
  const named = parents.find((parent) => (toFileName(parent) || "keys") === stem);
  if (named) return { exported: named, isGuess: false };
  // Relative names are kept whole. Full ones begin with a slash, or with the same top folder as the open one.
  const isAbsolute = common.startsWith("/");
  if (!isAbsolute && !folder.startsWith(parents[0] ?? "\0")) return { exported: "", isGuess: false };
  const depth = folder.split("/").filter(Boolean).length - (isAbsolute ? 0 : 1);
  const exported = parents[depth] ?? parents.at(-1);
  return { exported, isGuess: exported !== "/" };
}

// Returns the `entries` {key, value, lease} of a file, the keys of its `lists`, whether it `hasPaths` as names, and
// `warnings`, which can quote values.
async function parse(file, strip, prefix) {
  if (file.size > MAX_FILE_BYTES) throw new ApiError(TOO_LARGE);
  const request = { name: file.name, content: await toBase64(file), strip_prefix: btoa(strip), prefix: btoa(prefix) };
  try {
    const { kvs, lists = [], warnings = [], has_paths: hasPaths } = await call("/ui/keys/parse", request);
    const concealed = warnings.map((warning) => concealable("span", warning));
    return { entries: kvs.map(toEntry), lists: lists.map(atob), hasPaths, warnings: concealed };
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    // Whatever a message cites from the file is in quotes.
    const [, start, cited = "", end = ""] = /^([^"']*)(.*["'])?(.*)$/s.exec(error.message);
    const detail = h("span", {}, start, cited && concealable("span", cited), end);
    throw new ApiError(`Cannot import ${file.name}: `, { detail });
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

// Returns the stored keys with a prefix that have no lease and are not among `entries`. Stops after more than SHOWN.
async function findStale(prefix, entries) {
  const named = new Set(entries.map(({ key }) => key));
  const request = { ...prefixRange(prefix), keys_only: true, limit: PAGE_KEYS };
  const stale = [];
  for (;;) {
    const { kvs = [], more } = await call("/v3/kv/range", request);
    stale.push(...kvs.map(toEntry).filter(({ key, lease }) => !lease && !named.has(key)).map(({ key }) => key));
    if (!more || stale.length > SHOWN) return stale;
    request.key = btoa(`${atob(kvs.at(-1).key)}\0`);
  }
}

// Returns a sentence about the keys that an import without deletions leaves behind, or "" if there are none.
async function describeStale(prefix, entries) {
  try {
    const stale = await findStale(prefix, entries);
    const names = stale.slice(0, NAMED_KEYS).map((key) => toLabel(key)).join(", ");
    return names && `Not in the file, but kept: ${names}${stale.length > NAMED_KEYS ? " and more" : ""}.`;
  } catch (error) {
    // A user may be allowed to write the file's keys without being able to list their folder.
    if (error instanceof ApiError) return `Cannot look for keys that the file lacks: ${error.message}`;
    throw error;
  }
}

async function planDeletions(stale) {
  const found = (await readAll([...new Set(stale)])).filter((entry) => entry && !entry.lease);
  return found.map((before) => ({ key: before.key, before, after: null }));
}

// `scope` is the prefix that the file describes. With `prunes`, its other keys are deleted in the same transaction.
async function plan({ entries, lists, warnings }, { folder, scope, prunes }, bulk) {
  // Skip leased keys. Without its lease, a lock's key would block the lock forever.
  const wanted = entries.filter(({ lease }) => !lease);
  const isRoot = /^\/+$/.test(scope);
  if (prunes && isRoot) throw new ApiError(ROOT_SCOPE);
  const hasScope = scope !== "" && !isRoot && wanted.some(({ key }) => key.startsWith(scope));
  if (prunes && !hasScope) throw new ApiError(NO_SCOPE);
  const current = await readAll(wanted.map(({ key }) => key));
  // An existing key keeps its lease.
  const puts = wanted
    .map(({ key, value }, at) => ({ key, before: current[at], after: { value, lease: current[at]?.lease } }))
    .filter(({ before, after }) => before?.value !== after.value);
  const pruned = prunes ? await findStale(scope, entries) : [];
  if (pruned.length > SHOWN) throw new ApiError(NOT_ATOMIC);
  const deletions = await planDeletions([...pruned, ...(await findStaleItems(lists, entries))]);
  const changes = [...deletions, ...puts];
  if (prunes && !isAtomic(changes.map((change) => [change]))) throw new ApiError(NOT_ATOMIC);
  const stored = [...current.filter(Boolean), ...deletions].map(({ key }) => key);
  const groups = prunes ? [changes] : groupByList(changes, lists, stored);
  const replaced = puts.filter(({ before }) => before).length;
  const outside = changes.filter(({ key }) => !key.startsWith(folder)).length;
  const leased = entries.length - wanted.length;
  const summary = [
    `${keys(puts.length - replaced)} new, ${keys(replaced)} changed, ${keys(wanted.length - puts.length)} unchanged.`,
    prunes && `${keys(deletions.length)} to delete from ${toLabel(scope)}.`,
    !prunes && deletions.length && `${keys(deletions.length)} to delete from lists that the file replaces.`,
    leased && `${keys(leased)} with a lease left out.`,
    outside && `Warning: this writes ${keys(outside)} outside ${toLabel(folder)}.`,
    ...warnings.map((warning) => h("span", {}, "Warning: ", warning, ".")),
    hasScope && !prunes && (await describeStale(scope, [...entries, ...deletions])),
  ];
  const apply = () => {
    // Keep the range as narrow as possible, because an undo needs permission for all of it.
    const common = commonPrefix(changes.map(({ key }) => key));
    const ranges = [changes.length === 1 ? { key: btoa(common) } : prefixRange(common)];
    const verb = deletions.length ? "written or deleted" : "written";
    return bulk.write(groups, { verb, ranges, countOf: (some) => some.flat().length });
  };
  const writing = `Write ${keys(puts.length)}${replaced ? `, replacing ${replaced.toLocaleString("en")}` : ""}`;
  const deleting = `${puts.length ? `${writing}, and delete` : "Delete"} ${keys(deletions.length)}`;
  const label = deletions.length ? deleting : writing;
  return {
    summary: h("span", {}, ...summary.filter(Boolean).flatMap((sentence) => [" ", sentence]).slice(1)),
    changes: changes.map(describeChange),
    action: changes.length ? { label, isDangerous: replaced + outside + deletions.length > 0, apply } : null,
  };
}

function commonPrefix(names) {
  return names.reduce((common, name) => {
    let length = 0;
    while (length < common.length && common[length] === name[length]) length += 1;
    return common.slice(0, length);
  });
}
