// The Keys view: the finder on the left, and the selected key on the right.

import { caller, readCaller } from "../caller.js";
import { changeButton } from "../dialog.js";
import { h } from "../dom.js";
import { attempt, errorLine, ignoreApiError } from "../errors.js";
import { follow } from "../follow.js";
import { AffectedWorkers } from "../keys/affected.js";
import { showEditor } from "../keys/editor.js";
import { Finder } from "../keys/finder.js";
import { importButton } from "../keys/import.js";
import { fromPath, toPath } from "../keys/names.js";
import { askToExport, showFolder } from "../keys/overview.js";
import { showKey } from "../keys/panel.js";
import { staleBanner } from "../keys/stale.js";
import { Tree } from "../keys/tree.js";
import * as v2 from "../keys/v2.js";
import * as v3 from "../keys/v3.js";

// At this width, the cards are stacked; see keys/style.css.
const NARROW = "(max-width: 760px)";
// The URL prefix of v2 keys. It cannot clash with a v3 key, in which "?" is escaped.
const V2_PATH = "?v2";
// The URL path of the overview of all keys
const ALL_PATH = "?all";
const ALL = { source: v3, key: "", isFolder: true };
const V3_SECTION = { source: v3, title: "v3 keys" };
const V2_SECTION = { source: v2, title: "v2 keys" };

const ABOUT_KEYS = "Choose a key to see its value and its history, or a folder to see its values and recent changes.";
const ABOUT_EMPTY = "There are no keys yet.";
const ABOUT_HIDDEN = "There are no keys that you may read.";

// The path of a key, and the search beside it
const ADDRESS = /^(.*?)(\?(?:search|deleted)=[^?]*(?:\?values)?)?$/s;

export async function show(root, { path: whole, signal }) {
  let [, path, query = ""] = ADDRESS.exec(whole);
  const address = () => `#/keys/${path}${finder.query}`;
  const detail = h("section", { className: "card detail" });
  // The controls appear before the first responses arrive, so their actions wait for the rest of the view.
  let setReady;
  const ready = new Promise((resolve) => (setReady = resolve));
  const finder = new Finder({
    query,
    onQuery: () => history.replaceState(null, "", address()),
    onOpen: (key) => ready.then(() => open({ source: v3, key })),
    signal,
  });
  const newKey = changeButton("New key", () => ready.then(addKey), { "aria-keyshortcuts": "n", title: "New key (n)" });
  const cards = h("div", { className: "split" }, finder.element, detail);
  root.append(h("header", {}, h("h1", {}, "Keys"), newKey), staleBanner(signal), cards);

  let [hasV2] = await Promise.all([hasV2Keys(signal), readCaller(signal).catch(ignoreApiError)]);
  const tree = new Tree(hasV2 ? [V3_SECTION, V2_SECTION] : [V3_SECTION], { onOpen: open, signal });
  finder.showTree(tree);
  let leave = new AbortController();
  // What the detail card shows
  let shown;
  // Adapts the help in the detail card to whether there are keys.
  let updateHelp = () => {};
  const refresh = follow(finder.element, { read, draw: () => {}, seconds: 1, signal });

  async function read() {
    if (!document.hidden) {
      await tree.refresh();
      // Don't ask again after an error, because each denial is recorded in the audit log.
      if (hasV2 === false) await lookForV2Keys();
    }
    updateHelp();
    return null;
  }

  async function lookForV2Keys() {
    hasV2 = await hasV2Keys(signal);
    if (!hasV2) return;
    tree.setSections([V3_SECTION, V2_SECTION]);
    showAccess(shown);
    await tree.reveal(v2, "");
    await tree.reveal(shown.source, shown.key);
  }

  // Hides the controls whose requests the member would refuse. The v2 API has users of its own.
  function showAccess(row) {
    shown = row;
    const isReadOnly = ({ source, key, isFolder }) =>
      source === v3 && !(isFolder ? caller.mayWriteSomeOf(key) : caller.mayWrite(key));
    newKey.hidden = !hasV2 && isReadOnly(ALL);
    finder.element.classList.toggle("readonly", isReadOnly(ALL));
    detail.classList.toggle("readonly", isReadOnly(row));
    detail.classList.toggle("partly-readable", row.source === v3 && !caller.mayRead(row.key, row.isFolder));
    detail.classList.toggle("partly-writable", row.source === v3 && !caller.mayWrite(row.key, row.isFolder));
  }

  showAccess(ALL);
  addEventListener("caller", () => showAccess(shown), { signal });

  // Shows a key or a folder, and updates the URL to point to it.
  function open(row) {
    const { source, key } = row;
    path = (source === v2 ? V2_PATH : "") + (key ? toPath(key) : source === v3 ? ALL_PATH : "");
    history.pushState(null, "", address());
    draw(row);
  }

  function draw({ source, key, isFolder = false, showsSizes }) {
    tree.select(source, key);
    showAccess({ source, key, isFolder });
    const end = leaveKey();
    const workers = source === v3 ? new AffectedWorkers(key, end) : null;
    const options = { source, workers, signal: end, onChange: update };
    const openChild = (child) => {
      open({ source, ...child });
      update();
      tree.reveal(source, child.key).catch(ignoreApiError);
    };
    if (isFolder) {
      showFolder(detail, { ...options, folder: key, showsSizes, onOpen: openChild });
    } else {
      showKey(detail, { ...options, key, onRename: (name) => openChild({ key: name }) });
      scrollToDetail();
    }
  }

  function scrollToDetail() {
    if (matchMedia(NARROW).matches) detail.scrollIntoView({ behavior: "smooth" });
  }

  function update() {
    refresh();
    finder.update();
  }

  function addKey() {
    leaveKey();
    const { source = v3, folder } = tree.place;
    showAccess({ ...ALL, source });
    const content = h("div", { className: "content" });
    const title = h("h2", {}, source === v2 ? "New v2 key" : "New key");
    detail.replaceChildren(h("header", {}, title), content);
    const onClose = (key) => {
      if (key === null) {
        showHelp();
      } else {
        open({ source, key });
        tree.reveal(source, key).catch(ignoreApiError);
      }
    };
    showEditor(content, { source, folder, onClose });
    scrollToDetail();
  }

  function showHelp() {
    showAccess(ALL);
    const aboutEmpty = caller.seesAllKeys ? ABOUT_EMPTY : ABOUT_HIDDEN;
    const button = changeButton("Write the first key", addKey);
    const imported = h("div", { className: "content" });
    const load = importButton({ place: imported, onChange: update });
    const problem = errorLine();
    const exportAll = async () => askToExport(v3, "", (await v3.usage("", signal)).count, signal);
    const onclick = () => attempt(problem, exportAll, signal);
    const save = h("button", { className: "reads-all", onclick }, "Export all keys");
    const usage = h("button", { onclick: () => open(ALL) }, "Show sizes");
    const about = h("p", { className: "muted" });
    updateHelp = () => {
      const isEmpty = !tree.length;
      about.textContent = isEmpty ? aboutEmpty : ABOUT_KEYS;
      button.hidden = !isEmpty;
      save.hidden = usage.hidden = isEmpty;
    };
    updateHelp();
    const actions = h("div", { className: "row" }, button, load, save, usage);
    detail.replaceChildren(about, actions, problem, imported, new AffectedWorkers("", leaveKey()).element);
  }

  // Closes the view of the previous key, and returns the signal for the next one.
  function leaveKey() {
    leave.abort();
    leave = new AbortController();
    return AbortSignal.any([signal, leave.signal]);
  }

  const isV2 = path.startsWith(V2_PATH);
  const key = path === ALL_PATH ? "" : fromPath(isV2 ? path.slice(V2_PATH.length) : path);
  const source = isV2 ? v2 : v3;
  const isFolder = path === ALL_PATH || (key.endsWith("/") && !(await isV3Key(key)));
  if (signal.aborted) return;
  if (key || isFolder) draw({ source, key, isFolder });
  setReady();
  await tree.reveal(source, key).catch(ignoreApiError);
  // The user may have opened a key or the editor in the meantime.
  if (!detail.hasChildNodes()) showHelp();

  // A v3 key's name may also end with a slash.
  async function isV3Key(key) {
    return !isV2 && Boolean(await v3.read(key, null, signal).catch(ignoreApiError));
  }
}

// Returns null if the v2 keys cannot be read.
async function hasV2Keys(signal) {
  try {
    return (await v2.children("", "", "", signal)).rows.length > 0;
  } catch (error) {
    // The member may be running with --enable-v2=false, or v2 may require its own login.
    ignoreApiError(error);
    return null;
  }
}
