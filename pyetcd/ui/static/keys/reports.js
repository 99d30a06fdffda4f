// Reads what the workers of an application report about its settings.
//
// The reports for `shop/config/` are the leased keys in `shop/config.workers/`. The Python client writes them, but
// anyone with permission can write anything there.

import { call, decode } from "../api.js";
import { caller } from "../caller.js";
import { prefixRange } from "../ranges.js";
import { endOfPrefix, fromText, reveal, toLabel } from "./names.js";

// How many of the folders that contain a key are searched for reports, starting with the nearest
const SEARCHED_FOLDERS = 8;
// How many folders with reports a change can add to a page
const MAX_CHANGED_FOLDERS = 20;
const REPORTS = ".workers/";
const MAX_REPORTS = 10_000;
// The length in base64 characters beyond which a value is not a report
const MAX_REPORT_CHARACTERS = 50_000;
const MAX_FIELDS = 10;
const MAX_TEXT = 200;

// Returns the folders that contain a key or a folder, including that folder itself. The nearest comes last.
export const enclosingFolders = (path) =>
  [...path.matchAll(/\//g)].map(({ index }) => path.slice(0, index + 1)).slice(-SEARCHED_FOLDERS);

// Returns the folders that may have reports, and overlap with one of the ranges {key, range_end} of a request.
export async function findFolders(written, signal) {
  if (!written.length) return [];
  const ranges = written.map(({ key = "", range_end: end }) => [atob(key), end ? atob(end) : `${atob(key)}\0`]);
  const folders = new Set(enclosingFolders(ranges[0][0]));
  // A single key is only in the folders that its name shows, which saves a scan of all keys.
  if (written.length > 1 || written[0].range_end) {
    const { kvs } = await call("/ui/keys/search", { text: btoa(REPORTS) }, { signal });
    for (const key of (kvs ?? []).map((kv) => atob(kv.key)).filter((name) => name.includes(REPORTS))) {
      folders.add(`${key.slice(0, key.lastIndexOf(REPORTS))}/`);
    }
  }
  const overlaps = (folder) => ranges.some(([start, end]) => start < endOfPrefix(folder) && (end === "\0" || folder < end));
  return [...folders].filter(overlaps).slice(0, MAX_CHANGED_FOLDERS);
}

// Returns {state, ...} for a folder, or null if it has no reports.
// `known` is the previous result. The state is:
//   prefix, revision   the settings
//   total, using       the number of all workers, and of those that use these settings
//   rejections         [{error, fields: [{name, kind}], moreFields, workers}]
//   behind, unreadable the other workers, each of which is {name, revision}
//   isComplete         false if there were too many reports to read
export async function readWorkers(prefix, known, signal) {
  const range = (folder, options) =>
    call("/v3/kv/range", { ...prefixRange(folder), serializable: true, ...options }, { signal });
  // Don't even ask without permission, because each denial is recorded in the audit log.
  if (!caller.mayRead(prefix, true) || !caller.mayRead(reportsOf(prefix), true)) return null;
  try {
    const { kvs, more } = await range(reportsOf(prefix), { keys_only: true, limit: MAX_REPORTS });
    if (!leased(kvs).length) return null;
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

const reportsOf = (prefix) => `${prefix.slice(0, -1)}${REPORTS}`;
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
