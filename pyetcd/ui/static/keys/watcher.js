// A watch that survives the loss of its member, and reports the changes that it has missed.

import { stream } from "../api.js";
import { prefixRange } from "../ranges.js";
import { changes, currentRevision } from "./v3.js";

const CHECK_MILLISECONDS = 2000;

const next = (revision) => String(BigInt(revision) + 1n);

export class Watcher {
  // The first revision whose changes have not arrived, once the watch has begun
  #expected;

  // `onGap` receives a sentence about missed changes.
  constructor(prefix, { onConnect, onEvents, onGap }) {
    Object.assign(this, { prefix, onConnect, onEvents, onGap });
  }

  // Receives changes until the connection closes or is stuck. The next call resumes there. Throws ApiError.
  async follow(end) {
    const connection = new AbortController();
    const signal = AbortSignal.any([end, connection.signal]);
    try {
      await Promise.race([this.#receive(signal), this.#untilStuck(signal)]);
    } finally {
      connection.abort();
    }
  }

  async #receive(signal) {
    const request = { ...prefixRange(this.prefix), prev_kv: true, start_revision: this.#expected };
    for await (const message of stream("/v3/watch", { create_request: request }, { signal })) {
      const { header, created, compact_revision: oldest, events = [] } = message;
      if (oldest) {
        this.#expected = oldest;
        return this.onGap(`Changes before revision ${oldest} may be missing: they were compacted before they arrived.`);
      }
      if (created) {
        this.#expected ??= next(header.revision);
        this.onConnect();
      }
      if (events.length) this.#expected = next(events.at(-1).kv.mod_revision);
      this.onEvents(events);
    }
  }

  // A member that hangs is as silent as one without changes, so keep asking what should have arrived.
  async #untilStuck(signal) {
    for (let overdue; ; ) {
      await new Promise((resolve) => setTimeout(resolve, CHECK_MILLISECONDS));
      const first = this.#expected;
      if (signal.aborted) return;
      if (!first || document.hidden) continue;
      const last = await currentRevision(this.prefix, signal);
      const ahead = BigInt(next(last)) - BigInt(first);
      const isMissing = ahead > 0 && (await changes(this.prefix, { first, last, limit: 1 }, signal)).found.length > 0;
      if (this.#expected !== first) continue;
      if (isMissing && overdue === first) return;
      if (isMissing) overdue = first;
      else this.#expected = next(last);
      if (ahead < 0) return this.onGap(`The member has gone back to revision ${last}. Changes up to that one may be missing.`);
    }
  }
}
