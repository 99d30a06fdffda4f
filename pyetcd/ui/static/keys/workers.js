// Shows whether the workers of an application use the settings in a folder.

import { h } from "../dom.js";
import { toLabel } from "./names.js";

const NAMED_WORKERS = 6;
const SHOWN_REVISIONS = 3;
const SHOWN_REJECTIONS = 5;

const number = (count) => count.toLocaleString("en");
const workers = (count) => (count === 1 ? "1 worker" : `${number(count)} workers`);

// Draws a state from reports.js, for the page of the key or folder `path`.
export function drawWorkers(state, path) {
  const { prefix, revision, total, using, rejections, behind, unreadable, isComplete } = state;
  const of = prefix === path ? "" : ` of ${toLabel(prefix)}`;
  const summary = `${number(using)} of ${workers(total)} ${total === 1 ? "uses" : "use"} revision ${revision}${of}`;
  const others = rejections.slice(SHOWN_REJECTIONS).flatMap((rejection) => rejection.workers);
  const groups = [
    ...rejections.slice(0, SHOWN_REJECTIONS).map((group) => ["rejected", group.workers, `rejected it${reasonOf(group)}`]),
    ["rejected", others, "rejected it for other reasons"],
    ["behind", behind, `${behind.length === 1 ? "has" : "have"} not received it yet`],
    ["unreadable", unreadable, unreadable.length === 1 ? "has an unreadable report" : "have unreadable reports"],
  ];
  const items = groups
    .filter(([, members]) => members.length)
    .map(([outcome, members, text]) =>
      h("li", { "data-outcome": outcome }, h("p", {}, `${workers(members.length)} ${text}`), drawNames(members)),
    );
  const outcome = rejections.length ? "rejected" : using === total && isComplete ? "accepted" : "waiting";
  return h(
    "section",
    { className: "workers", "aria-label": "Workers", "data-state": outcome },
    h("p", { className: "summary", role: "status" }, summary),
    isComplete ? "" : h("p", { className: "small" }, "There are more reports than this page reads."),
    items.length ? h("ul", {}, ...items) : "",
  );
}

function reasonOf({ error, fields, moreFields }) {
  const named = fields.map(({ name, kind }) => (name ? `${toLabel(name)} (${kind})` : kind)).join(", ");
  if (!named) return error && `: ${error}`;
  return `: ${named}${moreFields ? ` and ${number(moreFields)} more` : ""}`;
}

// Returns one line for each revision that the workers still use.
function drawNames(members) {
  const byRevision = [...Map.groupBy(members, ({ revision }) => revision)];
  const lines = byRevision.map(([revision, group]) => {
    const names = group.map(({ name }, at) => (at ? `, ${name}` : name));
    const uses = revision === undefined ? "" : ` still ${group.length === 1 ? "uses" : "use"} revision ${revision}`;
    return h("p", {}, ...shortened(names, NAMED_WORKERS), uses);
  });
  return h("div", { className: "small muted" }, ...shortened(lines, SHOWN_REVISIONS));
}

// Returns the first items, and a button that adds the others.
function shortened(items, limit) {
  if (items.length <= limit) return items;
  const onclick = () => rest.replaceWith(...items.slice(limit));
  const button = h("button", { className: "link small", onclick }, `${number(items.length - limit)} more`);
  const rest = h("span", {}, " and ", button);
  return [...items.slice(0, limit), rest];
}
