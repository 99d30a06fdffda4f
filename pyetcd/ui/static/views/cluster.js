// The verdict on the cluster, its members and what they do, and why the cluster is or was slow.

import { readCaller } from "../caller.js";
import { Buttons, createWriter } from "../cluster/buttons.js";
import { addMember } from "../cluster/changes.js";
import { Elections } from "../cluster/election.js";
import { Live } from "../cluster/events.js";
import { describe } from "../cluster/health.js";
import { Members } from "../cluster/members.js";
import { Picture, legend } from "../cluster/picture.js";
import { Plots } from "../cluster/plots.js";
import { showSlowRequests } from "../cluster/slow.js";
import { Verdict } from "../cluster/verdict.js";
import { changeButton } from "../dialog.js";
import { h } from "../dom.js";
import { errorLine } from "../errors.js";
import { follow } from "../follow.js";
import { hasButtons } from "../settings.js";

const ONLY_ROOT = "Only users with the root role can change the members.";

// A heading for screen readers only
const outline = (text) => h("h2", { className: "outline" }, text);

export async function show(root, { signal }) {
  const live = new Live(signal);
  const error = errorLine();
  const picture = new Picture();
  const buttons = hasButtons ? new Buttons(error, picture.element, signal) : null;
  const verdict = new Verdict(live, buttons, signal);
  const elections = new Elections(live, picture, signal);
  const members = new Members(live, verdict, buttons);
  const plots = new Plots(live);
  const slow = showSlowRequests({ live, signal });
  const tools = h("div", { className: "row" }, legend());
  if (buttons) tools.append(createWriter(live, signal));
  const about = h("p", { className: "notice", hidden: true }, ONLY_ROOT);
  const add = changeButton("Add member", addMember, { className: "change membership" });
  const drawing = h("section", { className: "card picture" }, picture.element, tools);
  root.append(
    h("header", {}, h("h1", {}, "Cluster"), add),
    error,
    about,
    h(
      "div",
      { className: "stage" },
      h("div", {}, verdict.element, outline("Members"), members.element, slow.leaders),
      h("div", {}, outline("Activity"), drawing, elections.element, plots.element, slow.requests),
    ),
  );

  root.classList.add("root-changes", "fixed-members");
  follow(root, { read: () => readCaller(signal), draw: ({ isRoot }) => (about.hidden = isRoot), seconds: 5, signal });

  const draw = () => {
    picture.arrange(live.sorted);
    // Neither the playground nor `pyetcd apply` would know of a member that is added or removed here.
    root.classList.toggle("fixed-members", hasButtons || (verdict.isFromInit ?? true));
    root.classList.toggle("alone", live.members.size < 2);
    if (elections.holdsPicture) return;
    const silent = live.sorted.filter((member) => describe(live, member, buttons).role === "silent");
    picture.drawLinks(verdict.links, silent.map(({ id }) => id));
    for (const member of live.sorted) {
      const { state } = member;
      const { role, label } = describe(live, member, buttons);
      picture.draw(member.id, {
        role,
        label,
        timeout: live.isHeard(member) ? state.timeout : 0,
        note: live.isHeard(member) && state.waiting ? `${state.waiting} waiting` : "",
      });
    }
  };
  live.addEventListener("change", ({ detail: member }) => {
    elections.read(member);
    draw();
    if (!elections.holdsPicture) picture.receive(member.id, member.state.messages);
  });
  // Members that have fallen silent cause no events.
  const frequent = setInterval(() => {
    members.draw();
    draw();
  }, 250);
  const rare = setInterval(() => document.hidden || plots.sample(), 1000);
  signal.addEventListener("abort", () => {
    clearInterval(frequent);
    clearInterval(rare);
  });
}
