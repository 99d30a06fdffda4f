// Keeps a view up to date by polling.

import { attempt, errorLine } from "./errors.js";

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
