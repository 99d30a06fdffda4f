// The JSON gateway of the v3 API.

import { ApiError } from "./errors.js";
import { request } from "./request.js";

// The session {user, token}, which lasts as long as the tab, or null if the user is not logged in
const SESSION = "session";
export const getSession = () => JSON.parse(sessionStorage.getItem(SESSION));
export const setSession = (session) => sessionStorage.setItem(SESSION, JSON.stringify(session));

// call("/v3/kv/range", {key: encode("foo")}) returns the parsed response. Throws ApiError. If a login is
// required, requests with a signal wait for it. All others are user actions, and fail, because somebody else may
// log in. A "written" event announces the ranges of keys that a request may have changed. The response has
// `isRepeated` if an earlier attempt on another member may have succeeded.
export async function call(path, body = {}, { signal } = {}) {
  const response = await send(path, body, signal);
  const written = rangesWritten(path, body);
  if (written.length) dispatchEvent(new CustomEvent("written", { detail: written }));
  try {
    return { ...(await response.json()), isRepeated: response.isRepeated };
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new ApiError("The response was cut off.", { mayBeApplied: response.isChange });
  }
}

function rangesWritten(path, body) {
  if (path === "/v3/kv/txn") return body.success.flatMap((each) => each.request_put ?? each.request_delete_range ?? []);
  return ["/v3/kv/deleterange", "/v3/history/revert"].includes(path) && !body.dry_run ? [body] : [];
}

// for await (const message of stream("/v3/watch", {create_request: {...}}, {signal})) ...
// Ends without an error when `signal` aborts. Throws ApiError, also if the server cancels the watch.
export async function* stream(path, body, { signal } = {}) {
  let hasBegun = false;
  while (!signal?.aborted) {
    try {
      const response = await send(path, body, signal);
      for await (const line of lines(response.body)) {
        const message = readMessage(line);
        hasBegun = true;
        yield message;
      }
      return;
    } catch (error) {
      if (signal?.aborted) return;
      if (error instanceof TypeError) throw new ApiError("The member has stopped.");
      if (hasBegun || !error.isLoginNeeded) throw error;
      await untilLogin(signal).catch(() => {});
    }
  }
}

function readMessage(line) {
  const { result, error } = JSON.parse(line);
  if (error) throw new ApiError(error.message);
  if (result.cancel_reason) {
    throw new ApiError(result.cancel_reason.replace(/^rpc error: code = \w+ desc = /, ""));
  }
  return result;
}

async function send(path, body, signal) {
  for (;;) {
    const token = getSession()?.token;
    try {
      return await post(path, body, token, signal);
    } catch (error) {
      if (!error.isLoginNeeded) throw error;
      // Another request may have triggered a login in the meantime.
      if (token === getSession()?.token) await untilLogin(signal);
      else if (!signal) throw error;
    }
  }
}

async function post(path, body, token, signal) {
  const headers = { "Content-Type": "application/json" };
  if (token) headers.Authorization = token;
  const options = { method: "POST", headers, body: JSON.stringify(body) };
  const response = await request(path, options, signal);
  if (response.ok) return response;
  const text = await response.text();
  let message = text.trim() || `status ${response.status}`;
  try {
    const json = JSON.parse(text);
    message = json.error?.message ?? json.message;
  } catch {
    // An intermediate proxy may respond with plain text.
  }
  throw new ApiError(message, { mayBeApplied: response.isChange && response.status >= 500, status: response.status });
}

// Asks login.js to prompt for credentials, and resolves once the user has logged in.
function untilLogin(signal) {
  return new Promise((resolve, reject) => {
    if (signal) addEventListener("login", resolve, { once: true, signal });
    else reject(new ApiError("Log in first."));
    signal?.addEventListener("abort", () => reject(signal.reason), { once: true });
    dispatchEvent(new Event("login-needed"));
  });
}

// Yields the lines of a body as they arrive.
export async function* lines(body) {
  let rest = "";
  for await (const text of chunks(body.pipeThrough(new TextDecoderStream()))) {
    const parts = (rest + text).split("\n");
    rest = parts.pop();
    yield* parts;
  }
}

// Not every browser supports async iteration of streams.
async function* chunks(readable) {
  const reader = readable.getReader();
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      yield value;
    }
  } finally {
    await reader.cancel().catch(() => {});
  }
}

// Keys and values are bytes, which JSON carries as base64.

// Encodes a string as base64.
export function encode(text) {
  let binary = "";
  for (const byte of new TextEncoder().encode(text)) binary += String.fromCharCode(byte);
  return btoa(binary);
}

export const decodeBytes = (base64 = "") => Uint8Array.from(atob(base64), (c) => c.charCodeAt(0));

// Returns {text, isText}. If the bytes are not valid UTF-8, they are escaped like \xff and isText is false. Such
// a string must not be edited, because encode(text) would not return the original bytes.
export function decode(base64) {
  const bytes = decodeBytes(base64);
  try {
    return { text: new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes), isText: true };
  } catch {
    const show = (byte) =>
      byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : `\\x${byte.toString(16).padStart(2, "0")}`;
    return { text: Array.from(bytes, show).join(""), isText: false };
  }
}
