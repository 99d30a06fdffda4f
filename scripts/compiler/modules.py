"""The modules that mypyc compiles, and the rules for their code.

Most requests pass through these modules, and each one adds a few seconds to the build. Command
modules are excluded, because they inspect their own annotations, which mypyc simplifies.

- mypyc does not compile the methods that `@dataclass` and `NamedTuple` generate, so classes that
  are instantiated per request have a handwritten `__init__`.
- Each generated method adds 0.1 ms to startup. Use `eq=False, repr=False` for state that is never
  compared or printed, and prefer `NamedTuple` to a frozen dataclass, except for exported types,
  on which programs call `dataclasses.replace`.
- Generator expressions are evaluated eagerly. Use `map` or a generator function wherever that
  would stall other clients.
- An abandoned generator does not run its `finally` block. Modules whose responses release
  resources there, such as pyetcd/v2/store/listing.py, are therefore not compiled.
- Annotations are enforced at run time, so duck-typed arguments are rejected. Annotate with a
  `Protocol` wherever tests pass a substitute.
- `a, b = map(f, row)` masks exceptions from `f`; use a list instead. Two `except ... as error`
  clauses in one function share the first one's type; use different names.
- `x in some_bytes` raises and catches an internal error if `x` is a `bytes` object. To look for a
  single byte, use an integer.
- Exceptions cannot have properties, because reading one from another module crashes the process.
- `isinstance(x, A | B)` creates a union each time; `isinstance(x, (A, B))` compares two pointers.
- `@mypyc_attr(acyclic=True)` hides instances from the garbage collector, so any that are part of
  a reference cycle leak. Also avoid it for classes whose instances can nest 50 levels deep, such
  as transactions or the versions of a key: when Python frees those, it writes to a header that
  only GC-tracked objects have.
- These modules also run uncompiled, where `super().__init__`, keyword arguments to a constructor
  and enum member lookups each cost as much as several calls. Per-request code avoids them.
- `lazy import` is compiled as an ordinary import, so these modules do not use it.
- An attribute cannot be called `_thread`, because its name in C is a keyword.
- Multiplication is only fast if both integers fit in 30 bits. Appending to an `array` is slow.
"""

COMPILED = {
    "raft": [
        "raft/types.py",
        "raft/durations.py",
        "raft/runtime/batching.py",
        "raft/consensus/cluster_time.py",
        "raft/messages.py",
        "raft/consensus/quorum.py",
        "raft/consensus/log.py",
        "raft/consensus/lag.py",
        "raft/consensus/progress.py",
        "raft/membership.py",
        "raft/consensus/linearizable_reads.py",
        "raft/interfaces.py",
        "raft/consensus/config.py",
        "raft/consensus/state.py",
        "raft/consensus/leadership_transfer.py",
        "raft/consensus/successor_search.py",
        "raft/consensus/follower.py",
        "raft/consensus/candidate.py",
        "raft/consensus/replicator.py",
        "raft/consensus/leader.py",
        "raft/consensus/elections.py",
        "raft/consensus/core.py",
        "raft/runtime/driver.py",
        "raft/codec.py",
        "raft/storage/segment.py",
        "raft/storage/wal.py",
        "raft/runtime/disk_threads.py",
        "raft/runtime/ticker.py",
        "raft/runtime/history_check.py",
        "raft/runtime/node.py",
        "raft/transport/stream.py",
        "raft/transport/channel.py",
        "raft/transport/resend.py",
    ],
    "pyetcd": [
        "pyetcd/protocol/v2_errors.py",
        "pyetcd/base/scheduler.py",
        "pyetcd/v2/store/event.py",
        "pyetcd/server/expiration_queue.py",
        "pyetcd/v2/store/history.py",
        "pyetcd/v2/store/go_json.py",
        "pyetcd/v2/store/node.py",
        "pyetcd/v2/store/snapshot.py",
        "pyetcd/v2/store/stats.py",
        "pyetcd/v2/store/store.py",
        "pyetcd/v2/store/tree.py",
        "pyetcd/v2/store/watch.py",
        "pyetcd/v3/transport/sampler.py",
        "pyetcd/v3/transport/counts.py",
        "pyetcd/v3/transport/pacing.py",
        "pyetcd/v3/transport/grpc.py",
        "pyetcd/protocol/messages/wire.py",
        "pyetcd/protocol/messages/message.py",
        "pyetcd/protocol/messages/parts.py",
        "pyetcd/protocol/messages/kv.py",
        "pyetcd/protocol/messages/rpc.py",
        "pyetcd/protocol/v3_errors.py",
        "pyetcd/v3/store/version.py",
        "pyetcd/v3/store/bulk_deletion.py",
        "pyetcd/v3/store/keys.py",
        "pyetcd/v3/store/ranges.py",
        "pyetcd/v3/store/compare.py",
        "pyetcd/v3/store/branch.py",
        "pyetcd/v3/store/leases.py",
        "pyetcd/v3/store/watch.py",
        "pyetcd/v3/store/prefixes.py",
        "pyetcd/v3/store/watchers.py",
        "pyetcd/v3/store/history_index.py",
        "pyetcd/v3/store/history.py",
        "pyetcd/v3/store/frozen.py",
        "pyetcd/v3/store/snapshot.py",
        "pyetcd/v3/store/deletions.py",
        "pyetcd/v3/store/resumption.py",
        "pyetcd/v3/store/large_range.py",
        "pyetcd/v3/store/reading.py",
        "pyetcd/v3/store/store.py",
        "pyetcd/v3/machine/requests.py",
        "pyetcd/v3/machine/revision_times.py",
        "pyetcd/v3/machine/state.py",
        "pyetcd/v3/services/quota.py",
        "pyetcd/v3/services/guard.py",
        "pyetcd/v3/services/service.py",
        "pyetcd/v3/services/leader_check.py",
        "pyetcd/v3/services/checks.py",
        "pyetcd/v3/services/pagination.py",
        "pyetcd/v3/services/kv.py",
        "pyetcd/v3/services/watch_events.py",
        "pyetcd/v3/services/watch_delivery.py",
        "pyetcd/v3/services/watch.py",
        "pyetcd/v3/services/keep_alive.py",
        "pyetcd/v3/services/renewal_delay.py",
        "pyetcd/http/body.py",
        "pyetcd/http/budget.py",
        "pyetcd/http/outbox.py",
        "pyetcd/http/departures.py",
        "pyetcd/http/flushes.py",
        "pyetcd/http/form.py",
        "pyetcd/protocol/framing/frames.py",
        "pyetcd/protocol/framing/header_memory.py",
        "pyetcd/protocol/framing/hpack.py",
        "pyetcd/http/http2.py",
        "pyetcd/http/http2_settings.py",
        "pyetcd/http/request_head.py",
        "pyetcd/http/pipeline.py",
        "pyetcd/http/protocol.py",
        "pyetcd/http/reminders.py",
        "pyetcd/http/request.py",
        "pyetcd/http/response.py",
        "pyetcd/http/router.py",
        "pyetcd/http/streams.py",
        "pyetcd/http/tls_transport.py",
        "pyetcd/http/uploads.py",
        "pyetcd/server/consistency_check.py",
        "pyetcd/server/apply.py",
        "pyetcd/server/requests/waiters.py",
        "pyetcd/server/requests/request_ids.py",
        "pyetcd/server/requests/proposals.py",
        "pyetcd/server/cluster_clock.py",
        "pyetcd/server/expiry.py",
        "pyetcd/server/serving.py",
        "pyetcd/server/server.py",
        "pyetcd/server/peer_events.py",
        "pyetcd/server/snapshots.py",
        "pyetcd/server/memory/budget.py",
        "pyetcd/server/memory/log_size.py",
        "pyetcd/server/memory/sizes.py",
        "pyetcd/server/traffic.py",
        "pyetcd/v2/state.py",
        "pyetcd/v2/api/keys.py",
        "pyetcd/v2/api/parameters.py",
        "pyetcd/v2/api/watch.py",
    ],
}
