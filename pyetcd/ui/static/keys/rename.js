// Copies or renames a key, or a folder with all of its keys.

import { changeButton, field } from "../dialog.js";
import { h } from "../dom.js";
import { ApiError } from "../errors.js";
import { prefixRange } from "../ranges.js";
import { isAtomic, readAll } from "./batch.js";
import { describeChange, openBulkChange } from "./bulk.js";
import { isLeaseOfCopy, isLockKey } from "./leases.js";
import { asFolder, fromText, keys, toLabel, toText } from "./names.js";
import { readFolder } from "./v3.js";

const ABOUT_KEY = "The new key has no history, but the old one keeps its own.";
const ABOUT_FOLDER = "All keys of the folder get this prefix.";
const ABOUT_STEPS = "This takes several transactions, so programs can see it half done.";

// The steps are drawn in `place`. `onChange` is called after each change, and `onOpen` with the new name if the
// user wants to go there.
export function renameButton({ key, isFolder, place, onChange, onOpen }) {
  const open = () => {
    const form = h(
      "form",
      { className: "content" },
      field("New name", { name: "newName", required: true, value: toText(key) }, isFolder ? ABOUT_FOLDER : ABOUT_KEY),
      h(
        "div",
        { className: "row" },
        h("button", { value: "copy" }, "Preview copy"),
        h("button", { value: "rename", className: "renaming writes-all" }, "Preview rename"),
      ),
    );
    const bulk = openBulkChange(place, { title: "Copy or rename", form, onChange });
    bulk.element.classList.add("copying");
    form.onsubmit = (event) => {
      event.preventDefault();
      const name = fromText(form.elements.newName.value);
      // As with files, a key that is moved into a folder keeps its name.
      const target = isFolder ? asFolder(name.replace(/ +$/, "")) : name + (name.endsWith("/") ? key.split("/").at(-1) : "");
      const isMove = event.submitter.value === "rename";
      bulk.preview(() => plan({ key, target, isFolder, isMove, bulk, onOpen }));
    };
    form.elements.newName.focus();
  };
  const label = h("span", {}, "Copy", h("span", { className: "renaming writes-all" }, " or rename"));
  return changeButton(label, open, { className: "change copying reads-all" });
}

async function plan({ key, target, isFolder, isMove, bulk, onOpen }) {
  if (target === key) throw new ApiError("Type a different name.");
  const read = async (name) =>
    isFolder ? readFolder(name) : new Map((await readAll([name])).filter(Boolean).map((kv) => ["", kv]));
  const [originals, existing] = await Promise.all([read(key), read(target)]);
  if (!originals.size) throw new ApiError(`${toLabel(key)} no longer exists.`);
  // A copy of such a key would take a lock, and deleting it would release one.
  const locks = [...originals].filter(([, entry]) => isLockKey(entry));
  for (const [rest] of locks) originals.delete(rest);
  if (!originals.size) throw new ApiError("The keys of locks and elections cannot be copied or renamed.");
  const oldNames = new Set([...originals.values()].map((kv) => kv.key));
  const groups = [...originals].map(([rest, entry]) => {
    const before = existing.get(rest) ?? null;
    const keepsLease = Boolean(before?.lease && !isLeaseOfCopy(before.lease));
    const after = keepsLease ? { ...entry, lease: before.lease } : entry;
    const copy = { key: target + rest, before, after, keepsLease, needsOwnLease: Boolean(entry.lease) && !keepsLease };
    if (isMove && oldNames.has(copy.key)) {
      throw new ApiError(`${toLabel(copy.key)} would be both an old and a new name. Choose another folder.`);
    }
    return isMove ? [copy, { key: entry.key, before: entry, after: null }] : [copy];
  });
  const replaced = groups.filter(([{ before }]) => before).length;
  const range = (name) => (isFolder ? prefixRange(name) : { key: btoa(name) });
  // An undo restores the originals before it deletes their copies.
  const ranges = isMove ? [range(key), range(target)] : [range(target)];
  const links = [h("button", { onclick: () => onOpen(target) }, `Open the new ${isFolder ? "folder" : "key"}`)];
  const verb = `${isMove ? "renamed" : "copied"} to ${toLabel(target)}`;
  const replacing = replaced ? `, replacing ${replaced.toLocaleString("en")}` : "";
  const [leased, inUse] = ["needsOwnLease", "keepsLease"].map((flag) => groups.filter(([copy]) => copy[flag]).length);
  const sentences = [
    `${keys(groups.length)} will be ${verb}${replacing}.`,
    leased && `${keys(leased)} will get a new lease with the time that is left, which no program renews.`,
    inUse && `${keys(inUse)} at the target will keep the current lease, which a program may be using.`,
    inUse && "The new values will expire with that lease.",
    locks.length && `${keys(locks.length)} of locks or elections will be left out.`,
    !isAtomic(groups) && ABOUT_STEPS,
  ];
  return {
    summary: sentences.filter(Boolean).join(" "),
    changes: groups.flat().map(describeChange),
    action: {
      label: `${isMove ? "Rename" : "Copy"} ${keys(groups.length)}${replacing}`,
      isDangerous: replaced > 0,
      apply: () => bulk.write(groups, { verb, ranges, links }),
    },
  };
}
