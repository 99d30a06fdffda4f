// The keys of the v2 API, which returns each directory whole rather than in pages.

import { decode, encode } from "../api.js";
import { ApiError } from "../errors.js";
import { request } from "../request.js";
import { previewOf } from "./preview.js";

export const name = "v2";
export const idOf = (key) => `v2 ${key}`;

const MAX_LARGEST = 20;
const KEY_NOT_FOUND = 100;
const COMPARE_FAILED = 101;
const KEY_EXISTS = 105;

export async function children(folder, start, end, signal) {
  const node = await send("GET", folder, { sorted: true }, signal);
  const rows = (node?.nodes ?? []).map(({ key, dir, modifiedIndex }) => {
    const path = toBytes(key) + (dir ? "/" : "");
    return {
      id: idOf(path),
      key: path,
      name: path.slice(Math.max(1, folder.length), dir ? -1 : undefined),
      isFolder: Boolean(dir),
      revision: String(modifiedIndex),
    };
  });
  return { rows, next: "" };
}

// See v3.js. Subfolders have no count.
export async function table(folder, start, signal) {
  const node = await send("GET", folder, { sorted: true }, signal);
  const rows = (node?.nodes ?? []).map(({ key, dir, value = "", modifiedIndex }) => {
    if (dir) return { key: `${toBytes(key)}/`, isFolder: true };
    return { key: toBytes(key), revision: String(modifiedIndex), preview: previewOf(new TextEncoder().encode(value)) };
  });
  return { rows, next: "" };
}

// See v3.js. The size is that of the keys and values alone.
export async function usage(folder, signal) {
  const children = await childrenOf(folder, signal);
  const sizes = children.map(([{ key, dir }, nodes]) => {
    const size = nodes.reduce((sum, node) => sum + node.key.length + node.value.length, 0);
    return { key: toBytes(key) + (dir ? "/" : ""), isFolder: Boolean(dir), count: nodes.length, size };
  });
  const sum = (name) => sizes.reduce((total, child) => total + child[name], 0);
  const largest = sizes.sort((a, b) => b.size - a.size).slice(0, MAX_LARGEST);
  return { count: sum("count"), size: sum("size"), largest };
}

export async function* entries(folder, { signal } = {}) {
  for (const [, nodes] of await childrenOf(folder, signal)) {
    for (const { key, value } of nodes) yield { key: toBytes(key), value: encode(value) };
  }
}

// The v2 API has no history, so the deleted keys are kept in memory for Undo until the user leaves.
export async function removeFolder(folder, revision = Infinity) {
  const nodes = await keysBelow(folder);
  // The v2 API cannot make this a condition of the deletion itself.
  if (lastIndexOf(nodes) > revision) return null;
  await send("DELETE", folder, { recursive: true });
  const undo = async () => {
    let restored = 0;
    for (const { key, value, ttl } of nodes) {
      const form = { value, ...(ttl ? { ttl } : {}) };
      if (await send("PUT", toBytes(key), { prevExist: false }, undefined, form)) restored += 1;
    }
    return { restored, recreated: nodes.length - restored, leased: 0 };
  };
  return { count: nodes.length, undo };
}

export async function countFolder(folder, signal) {
  const nodes = await keysBelow(folder, signal);
  return { count: nodes.length, revision: lastIndexOf(nodes) };
}

const keysBelow = async (folder, signal) => (await childrenOf(folder, signal)).flatMap(([, descendants]) => descendants);
const lastIndexOf = (nodes) => nodes.reduce((last, node) => Math.max(last, node.modifiedIndex), 0);

// Returns each child of a folder, with all keys that are the child itself or below it.
async function childrenOf(folder, signal) {
  const node = await send("GET", folder, { recursive: true, sorted: true }, signal);
  const leaves = (entry) => (entry.dir ? (entry.nodes ?? []).flatMap(leaves) : [entry]);
  return (node?.nodes ?? []).map((child) => [child, leaves(child)]);
}

export async function read(key, known, signal) {
  const node = await send("GET", key, {}, signal);
  if (!node) return null;
  return { value: encode(node.value ?? ""), revision: String(node.modifiedIndex), ttl: node.ttl };
}

// Preserves the key's TTL.
export async function write(key, value, revision) {
  const condition = revision === "0" ? { prevExist: false } : { prevIndex: revision };
  const ttl = revision === "0" ? undefined : (await read(key))?.ttl;
  const form = { value: decode(value).text, ...(ttl ? { ttl } : {}) };
  return (await send("PUT", key, condition, undefined, form)) !== null;
}

export const remove = async (key, revision) =>
  (await send("DELETE", key, { prevIndex: revision })) !== null;

export const removeAnyway = (key) => send("DELETE", key, {});

// Returns the node from the response, or null if the key does not exist or has changed.
async function send(method, key, query, signal, form) {
  const path = key.replace(/[^/]+/g, (name) => encodeURIComponent(decode(btoa(name)).text));
  const body = form && new URLSearchParams(form);
  const target = `/v2/keys${path}?${new URLSearchParams(query)}`;
  const response = await request(target, { method, body }, signal);
  const answer = await response.json().catch(() => ({ message: `status ${response.status}` }));
  if (response.ok) return answer.node;
  if ([KEY_NOT_FOUND, COMPARE_FAILED, KEY_EXISTS].includes(answer.errorCode)) return null;
  throw new ApiError(answer.cause || answer.message, { mayBeApplied: response.isChange && response.status >= 500 });
}

const toBytes = (text) => atob(encode(text));
