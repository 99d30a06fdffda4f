// One key in a list of changes.

import { drawDiff } from "../diff.js";
import { h } from "../dom.js";
import { readable } from "../readable.js";
import { toLabel } from "./names.js";

// `about` says what has happened. The values in base64 can be missing, and are compared when the user asks for it,
// because a hundred large ones would take long.
export function drawChange({ key, about, before, after }) {
  const summary = h("summary", {}, `${toLabel(key)} `, h("span", { className: "muted" }, about));
  const content = h("div");
  const details = h("details", {}, summary, content);
  details.ontoggle = () => content.replaceChildren(drawDiff(readable(before).text, readable(after).text));
  return details;
}
