// Keeps a view up to date by polling.

import { attempt, errorLine } from "./errors.js";

// How many times longer than a scan the pause after it is
const SCAN_PAUSE_FACTOR = 100;
const MIN_SCAN_PAUSE_MILLISECONDS = 1000;

const sleep = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

// Calls `read` with its previous result until `signal` aborts, and `draw` whenever the result changes. An error
// is shown above the view until a later attempt succeeds, so the UI survives the loss of a member. Returns a
// function that triggers an immediate read.
export function follow(root, { read, draw, seconds, signal }) {
  const problem = errorLine();
  root.prepend(problem);
  let state;
  let isStale;
  let wake = () => {};

  async function update() {
    const previous = state;
    state = await read(previous);
    if (JSON.stringify(state) !== JSON.stringify(previous)) draw(state);
  }

  async function run() {
    while (!signal.aborted) {
      isStale = false;
      await attempt(problem, update, signal);
      if (!isStale) {
        await new Promise((resolve) => {
          wake = resolve;
          setTimeout(resolve, seconds * 1000);
        });
      }
    }
  }

  run();
  return () => {
    isStale = true;
    wake();
  };
}

// Like `follow`, for a `read` whose cost grows with the number of keys: the slower it is, the less often it runs.
// It is not repeated in a hidden tab, or while `isHeld()`. Errors are shown in `problem`.
export async function followScan(problem, { read, draw, isHeld = () => false, signal }) {
  let drawn;
  let milliseconds = 0;

  async function update() {
    const state = await read();
    const text = JSON.stringify(state);
    if (signal.aborted || text === drawn || (drawn && isHeld())) return;
    drawn = text;
    draw(state);
  }

  while (!signal.aborted) {
    const [start, previous] = [performance.now(), milliseconds];
    await attempt(problem, update, signal);
    milliseconds = performance.now() - start;
    // A single slow response may be due to a failover, or to a page that is still loading.
    await sleep(Math.max(MIN_SCAN_PAUSE_MILLISECONDS, SCAN_PAUSE_FACTOR * Math.min(milliseconds, previous)));
    while (!signal.aborted && (document.hidden || isHeld())) await sleep(MIN_SCAN_PAUSE_MILLISECONDS);
  }
}
