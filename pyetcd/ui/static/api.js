// The JSON gateway of the v3 API.

import { ApiError } from "./errors.js";
import { request } from "./request.js";

// The login {user, token}, which lasts as long as the tab; null without one
const SESSION = "session";
export const getSession = () => JSON.parse(sessionStorage.getItem(SESSION));
export const setSession = (session) => sessionStorage.setItem(SESSION, JSON.stringify(session));

// call("/v3/kv/range", {key: encode("foo")}) returns the JSON of the answer. Throws ApiError.
// If a login is needed, requests with a signal wait for it. Others are actions of the user, and fail
// if the user closes the login: nobody wants a change that happens later.
export async function call(path, body = {}, { signal } = {}) {
  const response = await send(path, body, signal);
  try {
    return await response.json();
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new ApiError("The response was cut off. Check whether the member has made your change.", { mayBeApplied: true });
  }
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

// A request that needs a login is sent again after it.
async function send(path, body, signal) {
  for (;;) {
    const token = getSession()?.token;
    try {
      return await post(path, body, token, signal);
    } catch (error) {
      if (!error.isLoginNeeded) throw error;
      // Another request may have led to a login meanwhile.
      if (token === getSession()?.token) await untilLogin(signal);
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
    // A proxy on the way answers with text.
  }
  throw new ApiError(message, { mayBeApplied: response.status >= 500 });
}

// Lets login.js ask for a name and a password.
function untilLogin(signal) {
  return new Promise((resolve, reject) => {
    addEventListener("login", resolve, { once: true, signal });
    const refuse = () => reject(new ApiError("Log in first."));
    if (signal) signal.addEventListener("abort", () => reject(signal.reason), { once: true });
    else addEventListener("login-closed", refuse, { once: true });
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

// Not every browser can iterate over a stream itself.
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

// Returns the base64 of a text.
export function encode(text) {
  let binary = "";
  for (const byte of new TextEncoder().encode(text)) binary += String.fromCharCode(byte);
  return btoa(binary);
}

export const decodeBytes = (base64 = "") => Uint8Array.from(atob(base64), (c) => c.charCodeAt(0));

// Returns {text, isText}. Bytes that are not UTF-8 are shown as \xff, and isText is false: then
// encode(text) would return other bytes, so such a text must not be edited.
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
