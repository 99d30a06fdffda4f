// One key in a list of changes.

import { drawDiff } from "../diff.js";
import { h } from "../dom.js";
import { readable } from "../readable.js";
import { toLabel } from "./names.js";
import { drawPreviews, previewsOf } from "./preview.js";

// `about` describes the change. The base64 values are optional, and are only diffed when the user expands the
// entry, because diffing a hundred large ones would be slow.
export function drawChange({ key, about, before, after }) {
  const name = h("span", {}, `${toLabel(key)} `, h("span", { className: "muted" }, about));
  const summary = h("summary", {}, name, drawPreviews(previewsOf(before, after)));
  const content = h("div");
  const details = h("details", {}, summary, content);
  details.ontoggle = () => content.replaceChildren(drawDiff(readable(before).text, readable(after).text));
  return details;
}
