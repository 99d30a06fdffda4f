// Several views read from one member without a quorum, so that they also work during an outage. This banner
// warns that such reads may be stale.

import { h, replace } from "../dom.js";
import { ignoreApiError } from "../errors.js";
import { follow } from "../follow.js";
import { request } from "../request.js";

// A single failed check may be just an election.
const FAILURES = 2;
const TEXT = "This member has no working quorum, so the keys shown here may be out of date.";

// Returns an element that is empty while the member has a quorum.
export function staleBanner(signal) {
  const place = h("div", { role: "status" });

  // Returns the number of consecutive failed checks. The view itself reports a member that does not respond.
  async function read(failures = 0) {
    if (document.hidden) return failures;
    const response = await request("/readyz/linearizable_read", { method: "GET" }, signal).catch(ignoreApiError);
    if (!response) return failures;
    return response.status === 503 ? Math.min(failures + 1, FAILURES) : 0;
  }

  function draw(failures) {
    if (failures < FAILURES) return replace(place);
    const link = h("a", { href: "#/cluster" }, "Show the cluster");
    const parts = [h("strong", {}, "No quorum"), h("span", { className: "grow" }, TEXT), link];
    replace(place, h("div", { className: "alarm row" }, ...parts));
  }

  follow(place, { read, draw, seconds: 2, signal });
  return place;
}
