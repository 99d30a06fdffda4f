// Reads what the workers of an application report about its settings.
//
// The reports for `shop/config/` are the leased keys in `shop/config.workers/`. The Python client writes them, but
// anyone with permission can write anything there.

import { call, decode } from "../api.js";
import { caller } from "../caller.js";
import { prefixRange } from "../ranges.js";
import { fromText, reveal, toLabel } from "./names.js";

// How many folders are searched for reports: the open one, and the nearest ones that contain it
const SEARCHED_FOLDERS = 4;
const MAX_REPORTS = 10_000;
// The length in base64 characters beyond which a value is not a report
const MAX_REPORT_CHARACTERS = 50_000;
const MAX_FIELDS = 10;
const MAX_TEXT = 200;

// Returns {state, ...} for the nearest folder that has reports, or null. `known` is the previous result. The state is:
//   prefix, revision   the settings
//   total, using       the number of all workers, and of those that use these settings
//   rejections         [{error, fields: [{name, kind}], moreFields, workers}]
//   behind, unreadable the other workers, each of which is {name, revision}
//   isComplete         false if there were too many reports to read
export async function readWorkers(folder, known, signal) {
  const range = (prefix, options) =>
    call("/v3/kv/range", { ...prefixRange(prefix), serializable: true, ...options }, { signal });
  // Don't even ask without permission, because each denial is recorded in the audit log.
  const prefixes = [...folder.matchAll(/\//g)]
    .map(({ index }) => folder.slice(0, index + 1))
    .slice(-SEARCHED_FOLDERS)
    .filter((prefix) => caller.mayRead(prefix, true) && caller.mayRead(reportsOf(prefix), true));
  try {
    const list = (prefix) => range(reportsOf(prefix), { keys_only: true, limit: MAX_REPORTS });
    const listings = await Promise.all(prefixes.map(list));
    const at = listings.findLastIndex(({ kvs }) => leased(kvs).length);
    if (at < 0) return null;
    const [prefix, { kvs, more }] = [prefixes[at], listings[at]];
    // The values are only read again if a report has been written or removed.
    const version = leased(kvs).map(({ key, mod_revision: revision }) => key + revision).join();
    const readReports = async () => leased((await range(reportsOf(prefix), { limit: MAX_REPORTS })).kvs).map(parse);
    const parse = ({ key, value, mod_revision: written }) => ({
      name: nameOf(atob(key).slice(reportsOf(prefix).length)),
      written: Number(written),
      ...parseReport(value),
    });
    const reports = version === known?.version ? known.reports : await readReports();
    if (!reports.length) return null;
    // Read last, so that a change in between makes the workers seem behind rather than up to date.
    const newest = await range(prefix, { keys_only: true, limit: 1, sort_target: "MOD", sort_order: "DESCEND" });
    const settings = { revision: Number(newest.kvs?.[0].mod_revision ?? 0), keys: Number(newest.count ?? 0) };
    return { version, reports, state: { prefix, isComplete: !more, ...judge(reports, settings) } };
  } catch (error) {
    // The user has only just lost the permission.
    if (error.isPermissionDenied) return null;
    throw error;
  }
}

const reportsOf = (prefix) => `${prefix.slice(0, -1)}.workers/`;
const leased = (kvs = []) => kvs.filter(({ lease }) => lease);
// A key is named HOST:PID:TOKEN.
const nameOf = (name) => toLabel(name.replace(/:[^:]*$/, "").slice(0, MAX_TEXT)) || "(no name)";

// Returns {used, rejected}, or {} if the value is not a report.
function parseReport(value = "") {
  if (value.length > MAX_REPORT_CHARACTERS) return {};
  let report;
  try {
    report = JSON.parse(decode(value).text);
  } catch {
    return {};
  }
  const isCount = (number) => Number.isSafeInteger(number) && number >= 0;
  const isPair = (pair) => isCount(pair?.revision) && isCount(pair.keys);
  if (!isPair(report)) return {};
  const used = { revision: report.revision, keys: report.keys };
  if ((report.rejected ?? null) === null) return { used };
  const { revision, keys, error = "", fields = [], more_fields: more = 0 } = report.rejected;
  const isField = (field) => typeof field?.name === "string" && typeof field.kind === "string";
  const areFields = Array.isArray(fields) && fields.every(isField);
  if (!isPair(report.rejected) || typeof error !== "string" || !areFields || !isCount(more)) return {};
  const label = (text) => reveal(text.slice(0, MAX_TEXT));
  // A field's name is part of a key's.
  const shown = fields.slice(0, MAX_FIELDS).map(({ name, kind }) => {
    return { name: fromText(name.slice(0, MAX_TEXT)), kind: label(kind) };
  });
  const reason = { error: label(error), fields: shown, moreFields: more + fields.length - shown.length };
  return { used, rejected: { revision, keys, reason } };
}

// `settings` has the highest revision and the number of the stored keys. A deletion only shows in their number.
function judge(reports, settings) {
  const received = ({ used, rejected }) => rejected ?? used;
  const isCurrent = (report) => {
    const { revision, keys } = received(report) ?? {};
    // A report on a later revision than its own describes the history before a restore.
    return revision >= settings.revision && revision < report.written && keys === settings.keys;
  };
  const outcomeOf = (report) => {
    if (!report.used) return "unreadable";
    return !isCurrent(report) ? "behind" : report.rejected ? "rejecting" : "using";
  };
  const { using = [], rejecting = [], behind = [], unreadable = [] } = Object.groupBy(reports, outcomeOf);
  const toWorker = ({ name, used }) => ({ name, revision: used?.revision });
  const byReason = Map.groupBy(rejecting, ({ rejected }) => JSON.stringify(rejected.reason));
  const current = reports.filter(isCurrent).map(received);
  return {
    revision: Math.max(settings.revision, ...current.map(({ revision }) => revision)),
    total: reports.length,
    using: using.length,
    rejections: [...byReason.values()]
      .sort((a, b) => b.length - a.length)
      .map((group) => ({ ...group[0].rejected.reason, workers: group.map(toWorker) })),
    behind: behind.map(toWorker),
    unreadable: unreadable.map(toWorker),
  };
}
