// Compares a folder with another one, such as staging with production.

import { field } from "../dialog.js";
import { h } from "../dom.js";
import { ApiError } from "../errors.js";
import { BulkChange } from "./bulk.js";
import { asFolder, fromText, keys, toLabel } from "./names.js";
import { readFolder } from "./v3.js";

export function drawComparison({ folder, signal }) {
  const result = new BulkChange({ signal });
  const form = h(
    "form",
    { className: "content", oninput: () => result.clear() },
    field("Other folder", { name: "other", required: true }),
    h("div", { className: "row" }, h("button", {}, "Compare")),
  );
  form.onsubmit = (event) => {
    event.preventDefault();
    result.preview(() => compare(folder, asFolder(fromText(form.elements.other.value)), signal));
  };
  const content = h("div", { className: "content" }, form, result.element);
  return h("details", { className: "reads-all" }, h("summary", {}, "Compare with another folder"), content);
}

async function compare(folder, other, signal) {
  const [here, there] = await Promise.all([folder, other].map((name) => readFolder(name, signal)));
  if (!there.size) throw new ApiError(`There are no keys in ${toLabel(other)}.`);
  const changes = [...new Set([...here.keys(), ...there.keys()])]
    .sort()
    .map((key) => ({ key, before: here.get(key)?.value, after: there.get(key)?.value }))
    .filter(({ before, after }) => before !== after)
    .map((change) => {
      const only = !there.has(change.key) ? folder : !here.has(change.key) ? other : null;
      return { ...change, about: only ? `only in ${toLabel(only)}` : "differs" };
    });
  const legend = `Lines with - are from ${toLabel(folder)}, and lines with + from ${toLabel(other)}.`;
  const differing = `${keys(changes.length)} ${changes.length === 1 ? "differs" : "differ"}. ${legend}`;
  return { summary: changes.length ? differing : "Both folders have the same keys and values.", changes };
}
