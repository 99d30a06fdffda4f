// Membership changes: adding, updating, promoting and removing members, and transferring leadership.

import { call } from "../api.js";
import { copyable } from "../copy.js";
import { ask, changeButton, checkbox, field } from "../dialog.js";
import { h } from "../dom.js";
import { ApiError } from "../errors.js";
import { quote } from "../shell.js";
import { NEW_MEMBER } from "./events.js";
import { describe } from "./health.js";

const EXAMPLE = "For example http://10.0.0.4:2380. Separate multiple URLs with commas.";
const CERTIFICATES =
  "First issue a certificate for its address from the cluster's CA, and adjust the paths of the three files.";
const OTHER_FLAGS = "Add any other flags that the existing members use.";

// The API uses decimal IDs, whereas live events use hexadecimal ones.
const toNumber = (id) => BigInt(`0x${id}`).toString();

// Returns the buttons for a member.
export function changesOf(live, member) {
  const { name, isLearner } = member;
  const button = (text, dialog, className = "change") =>
    changeButton(text, () => dialog(member, live), { "aria-label": `${text}: ${name}`, className });
  const buttons = [
    button("Change URLs", changeUrls, "change membership"),
    button("Remove", removeMember, "change membership danger"),
  ];
  if (isLearner) return [button("Promote", promote), ...buttons];
  const canLead = live.isHeard(member) && live.leader !== member && live.leader?.state.connected.includes(member.id);
  return canLead ? [button("Make leader", moveLeader), ...buttons] : buttons;
}

// Returns instructions for starting a member that has been added.
export function startCommand(live, { id, peerUrls }) {
  const name = `member-${id.slice(0, 4)}`;
  const client = new URL(peerUrls[0]);
  client.port = client.port > 1 ? String(client.port - 1) : "2379";
  // Clients and peers need not both use TLS.
  const [someClientUrl = client.href] = live.sorted
    .flatMap((member) => member.urls)
    .filter((url) => /^https?:/.test(url));
  client.protocol = new URL(someClientUrl).protocol;
  const tls = {
    ...(client.protocol === "https:" ? certificateFlags("") : {}),
    ...(peerUrls.some((url) => /^(https|unixs):/.test(url)) ? certificateFlags("peer-") : {}),
  };
  const initial = live.sorted
    .filter((member) => member.name !== NEW_MEMBER || member.id === id)
    .flatMap((member) => member.peerUrls.map((peer) => `${member.id === id ? name : member.name}=${peer}`));
  const flags = {
    name,
    "initial-cluster-state": "existing",
    "initial-cluster": initial.join(","),
    "initial-advertise-peer-urls": peerUrls.join(","),
    "listen-peer-urls": peerUrls.join(","),
    "advertise-client-urls": client.origin,
    "listen-client-urls": client.origin,
    ...tls,
  };
  const lines = Object.entries(flags).map(([flag, value]) => `--${flag}=${quote(value)}`);
  const command = ["pyetcd", ...lines].join(" \\\n  ");
  return h(
    "details",
    { className: "membership" },
    h("summary", {}, "How to start it"),
    copyable(h("pre", { tabIndex: 0 }, command), "Copy command", command),
    h("p", { className: "small muted" }, Object.keys(tls).length ? `${CERTIFICATES} ${OTHER_FLAGS}` : OTHER_FLAGS),
  );
}

const certificateFlags = (port) => ({
  [`${port}cert-file`]: "tls/member.pem",
  [`${port}key-file`]: "tls/member-key.pem",
  [`${port}trusted-ca-file`]: "tls/ca.pem",
});

export function addMember() {
  const learner = "As a learner, which copies all data before it gets a vote";
  ask({
    title: "Add a member",
    content: [
      field("Peer URLs", { name: "urls", required: true }, EXAMPLE),
      checkbox(learner, { name: "isLearner", checked: true }),
    ],
    action: "Add",
    submit: (form) =>
      call("/v3/cluster/member/add", { peerURLs: urls(form), isLearner: form.has("isLearner") }),
  });
}

function changeUrls({ id, name, peerUrls }) {
  const value = peerUrls.join(",");
  ask({
    title: `Change the peer URLs of ${name}`,
    content: [field("Peer URLs", { name: "urls", required: true, value }, EXAMPLE)],
    action: "Change",
    submit: (form) => call("/v3/cluster/member/update", { ID: toNumber(id), peerURLs: urls(form) }),
  });
}

const urls = (form) => form.get("urls").split(",").map((url) => url.trim());

function promote({ id, name }) {
  ask({
    title: `Give ${name} a vote?`,
    content: [h("p", {}, "It then counts towards the quorum and can become the leader.")],
    action: "Promote",
    submit: () => call("/v3/cluster/member/promote", { ID: toNumber(id) }),
  });
}

function moveLeader({ id, name }, live) {
  ask({
    title: `Make ${name} the leader?`,
    content: [h("p", {}, "Writes pause briefly during the transfer.")],
    action: "Make leader",
    submit: () => {
      if (!live.leader) throw new ApiError("etcdserver: no leader");
      // Only the leader can hand over the leadership.
      return call(`${live.leader.url}/v3/maintenance/transfer-leadership`, { targetID: toNumber(id) });
    },
  });
}

// If a different member is unresponsive, the user must confirm by typing this one's name.
function removeMember(member, live) {
  const { id, name } = member;
  const isSilent = (candidate) => describe(live, candidate, null).role === "silent";
  const silent = live.sorted.filter(isSilent).map((other) => other.name);
  const isWrong = silent.length > 0 && name !== NEW_MEMBER && !isSilent(member);
  const warning = `${name} is running. The member that is not responding is ${silent.join(", ")}.`;
  const confirmation = [
    h("p", { className: "error" }, warning),
    field(`Type ${name} to remove it anyway`, { name: "confirmed", required: true }),
  ];
  ask({
    title: `Remove ${name} permanently?`,
    content: [
      ...(isWrong ? confirmation : []),
      h("p", {}, "It shuts down, and its data can never join the cluster again."),
    ],
    action: "Remove",
    isDangerous: true,
    submit: (form) => {
      if (isWrong && form.get("confirmed") !== name) throw new ApiError(`Type ${name}, or cancel.`);
      return call("/v3/cluster/member/remove", { ID: toNumber(id) });
    },
  });
}
