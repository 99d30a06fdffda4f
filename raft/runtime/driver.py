"""Performs the disk, network and state machine work that the core requests, in a safe order.

The driver does no I/O itself, but calls the callback-based interfaces in `raft.interfaces`.
`raft.runtime.node` runs it in an event loop, and the simulator runs it in virtual time.

For every `Ready` from the core:

1. Messages that do not depend on the pending write are sent first, so followers write in parallel
   with the leader (thesis 10.2.1).
2. The `Write` goes to the disk. Only one is in flight at a time; later changes go into the next.
3. Votes and acknowledgements are sent only once the write that they vouch for is durable.
4. Committed entries are applied in order, once they are also durable on this server. If the disk is
   full or slow, they are applied without waiting for the write.
5. A read is served once the entries that it must see have been applied (thesis 6.4).
"""

import logging
from bisect import bisect_left
from collections.abc import Callable, Iterator
from functools import partial

from raft.consensus.core import Core
from raft.interfaces import Ready, StateMachine, Storage, Transport, Write
from raft.membership import ConfigChange, decode_change
from raft.messages import Envelope
from raft.types import CONFIG, Entry, SnapshotMeta, StepSize

# How much of the log before a snapshot stays in memory. A follower whose lag is within these limits
# receives entries instead of the whole state.
CATCH_UP_ENTRIES = 5_000
CATCH_UP_BYTES = 16 * 1024 * 1024
# The leader retains the entries that a follower needs to catch up from a snapshot, up to the
# snapshot's size plus this many bytes. The limit is high enough if the follower receives data
# faster than clients write it. Beyond the limit, another snapshot is cheaper than the entries.
EXTRA_RETAINED_BYTES = 64 * 1024 * 1024
# The maximum number of entries evicted in one batch. Eviction is batched because freeing tens of
# thousands of entries at once would block the event loop.
COMPACTED_ENTRIES: StepSize = 2_000

ReadDone = Callable[[], None]
Step = Callable[[], None]


class Driver:
    """Connects one server's core to its disk, network and state machine.

    Invariants:
      1. At most one `Write` is in flight, and at most one local snapshot is being saved.
      2. The state machine has applied exactly the entries up to `core.applied_index`.
      3. A read is served only once the log has been applied up to the read index that the leader
         confirmed for a request sent after the read began. Each request has a new, higher context
         (request ID).
    """

    def __init__(
        self,
        core: Core,
        storage: Storage,
        transport: Transport,
        machine: StateMachine,
        *,
        first_context: int,
        read_retry_ticks: int,
        log: logging.Logger,
        catch_up_entries: int = CATCH_UP_ENTRIES,
    ) -> None:
        """Create the driver.

        `first_context` is the ID of the first read request. It must be random, so that a late
        response to a request from before a restart does not match a new request.
        """
        assert first_context >= 1, f"contexts begin at 1, not {first_context}"
        self.core = core
        self._storage = storage
        self._transport = transport
        self._machine = machine
        self._log = log
        self._next_context = first_context
        self._read_retry_ticks = read_retry_ticks
        self._catch_up_entries = catch_up_entries
        # Schedules a function to run after other pending work. If it is None, `pump` applies and
        # restores everything at once.
        self.run_soon: Callable[[Step], object] | None = None
        # Whether a call to `pump` is already scheduled
        self._will_pump = False
        # The unapplied remainder of the core's last batch of committed entries. These entries are
        # discarded when a snapshot from the leader is restored, because the snapshot covers them.
        self._unapplied: list[Entry] = []
        # Reads that have not been sent to a leader yet.
        self._new_reads: list[ReadDone] = []
        # Unconfirmed requests by ascending context, each with the reads that it was the first for.
        self._asked_reads: dict[int, list[ReadDone]] = {}
        # The term and the age of the latest request
        self._request_term = 0
        self._ticks_since_request = 0
        # Confirmed reads, each waiting for its read index to be applied.
        self._confirmed_reads: list[tuple[int, list[ReadDone]]] = []
        # The local snapshot that is being written, if any.
        self._saving: SnapshotMeta | None = None
        # Entries up to this index may be evicted from memory.
        self._compact_to = 0
        self.extra_retained_bytes = EXTRA_RETAINED_BYTES
        # The size of the last saved snapshot, and the bytes written so far for the current one.
        self._snapshot_bytes = 0
        self._saving_bytes = 0
        # Whether the last snapshot was abandoned, so that repeated failures are logged only once.
        self._has_given_up = False
        machine.configured(core.configuration)

    # ------------------------------------------------------------------------------- inputs

    def tick(self) -> None:
        self.core.tick()
        if any(self._asked_reads.values()):
            self._ticks_since_request += 1

    def step(self, envelopes: list[Envelope]) -> None:
        step = self.core.step
        for envelope in envelopes:
            step(envelope)

    def read_index(self, done: ReadDone) -> None:
        """Call `done` once the state machine holds everything committed before this call."""
        self._new_reads.append(done)

    def retry_reads(self) -> None:
        """Repeat the request for unconfirmed reads at the next `pump`, as it may have been lost."""
        self._ticks_since_request = self._read_retry_ticks

    def save_snapshot(self, given_up: Callable[[], None] = lambda: None) -> bool:
        """Start saving a snapshot of the current state.

        Returns False if nothing has changed, or if another snapshot is being written or restored.
        Calls `given_up` if the disk is full or the state cannot be captured.
        """
        core = self.core
        raft_index = core.applied_index
        # While a snapshot from the leader is waiting to be restored, the log is ahead of the state
        # machine, so a new snapshot would get the wrong index.
        if self._saving is not None or core.restoring or raft_index <= core.snapshot_index:
            return False
        meta = core.make_snapshot_meta()
        # Call `capture` before changing any fields, because it may raise.
        chunks = self._machine.capture()
        self._saving = meta
        self._saving_bytes = 0
        if not self._has_given_up:
            self._log.info("starting a snapshot at index %d", raft_index)
        self._storage.save_snapshot(
            meta,
            map(self._count_chunk, chunks),
            partial(self._saved, meta),
            partial(self._given_up, meta, given_up),
        )
        return True

    def limit_log(self, max_bytes: int) -> None:
        """Evict old entries if the log uses more than `max_bytes`; see `Core.evict`."""
        log = self.core.log
        indexes = range(log.base.index, log.base.index + COMPACTED_ENTRIES)
        count = bisect_left(indexes, -max_bytes, key=lambda index: -log.size_since(index))
        self.core.evict(log.base.index + count)

    def disk_filled(self, *, full: bool) -> None:
        """Suspend or resume log writes when the disk fills up or recovers."""
        self.core.report_disk_full(full=full)
        if not full:
            self._log.warning("disk space is available again: resuming log writes")

    def write_refused(self, write: Write) -> None:
        self.core.write_refused(write)
        self.pump()

    # --------------------------------------------------------------------------------- work

    def pump(self) -> None:
        """Do all the work that is currently possible.

        A large backlog of committed entries is applied in batches, with other work in between.
        """
        core = self.core
        while True:
            if (self._new_reads or (self._asked_reads and self._is_retry_due())) and core.leader:
                self._ask_reads()
            if not core.has_ready():
                break
            self._carry_out(core.ready())
            if self.run_soon is not None and core.may_apply():
                self._pump_later(self.run_soon)
                break
        if self._confirmed_reads:
            self._serve_reads()

    def _pump_later(self, run_soon: Callable[[Step], object]) -> None:
        if not self._will_pump:
            self._will_pump = True
            run_soon(self._pump_again)

    def _pump_again(self) -> None:
        self._will_pump = False
        if self._unapplied and not self.core.restoring:
            entries, self._unapplied = self._unapplied, []
            self._apply(entries)
        self.pump()

    def _carry_out(self, ready: Ready) -> None:
        if ready.messages:
            self._transport.send(ready.messages)
        if ready.write is not None:
            self._storage.write(ready.write, partial(self._written, ready.write))
        if ready.restore is not None:
            self._restore(ready.restore)
        if ready.committed:
            self._apply(ready.committed)
        for context, read_index in ready.reads:
            # An unknown context is confirmed already, or dates from before a restart.
            if context in self._asked_reads:
                self._confirm_reads(context, read_index)
        for rejected in ready.rejected:
            self._machine.reject(rejected)

    def _written(self, write: Write) -> None:
        core = self.core
        core.written(write)
        own = core.server_id
        others: list[Envelope] = []
        for envelope in write.messages:
            if envelope.recipient == own:
                core.step(envelope)
            else:
                others.append(envelope)
        if others:
            self._transport.send(others)
        self._compact()
        self.pump()

    def _apply(self, entries: list[Entry]) -> None:
        """Apply entries, deferring the remainder if the state machine stops early."""
        start = 0
        while start < len(entries):
            if entries[start].kind == CONFIG:
                self._apply_config(entries[start])
                start += 1
                continue
            end = start + 1
            while end < len(entries) and entries[end].kind != CONFIG:
                end += 1
            is_all = end - start == len(entries)
            count = self._machine.apply(entries if is_all else entries[start:end])
            if count is None:
                count = end - start
            assert 0 < count <= end - start, f"applied {count} of {end - start} entries"
            start += count
            if start < end and self.run_soon is not None:
                self._unapplied = entries[start:]
                self._pump_later(self.run_soon)
                break
        core = self.core
        core.applied(entries[start - 1].index)
        if core.disk_full:
            # Discard applied entries to limit memory use. If a snapshot is being saved, keep the
            # entries that it does not cover.
            last_index = self._saving.index if self._saving else core.applied_index
            core.forget(self._find_catch_up(last_index))

    def _apply_config(self, entry: Entry) -> None:
        change: ConfigChange | None
        try:
            change = decode_change(entry.data)
        except ValueError as error:
            # Ignoring the entry is safe, because every server fails to decode it in the same way.
            self._log.error("ignored the configuration entry %d: %s", entry.index, error)
            change = None
        if change is not None and not self._machine.apply_config(entry, change):
            change = None
        self._machine.configured(self.core.apply_config(entry, change))

    def _restore(self, meta: SnapshotMeta) -> None:
        self._log.info("restoring the snapshot at index %d, term %d", meta.index, meta.term)
        self._unapplied = []
        machine, chunks = self._machine, self._storage.read_snapshot(meta)
        restore_in_steps = getattr(machine, "restore_in_steps", None)
        if self.run_soon is not None and restore_in_steps is not None:
            steps = restore_in_steps(meta, chunks)
            self.run_soon(partial(self._restore_part, meta, steps))
        else:
            machine.restore(meta, chunks)
            self._restored(meta)

    def _restore_part(self, meta: SnapshotMeta, steps: Iterator[None]) -> None:
        """Run the next step of a restore. No entries are applied until the last step is done."""
        assert self.run_soon is not None, "there are no steps without it"
        for _ in steps:
            self.run_soon(partial(self._restore_part, meta, steps))
            return
        self._restored(meta)
        self.pump()

    def _restored(self, meta: SnapshotMeta) -> None:
        self.core.applied(meta.index)
        self._machine.configured(self.core.configuration)

    def _count_chunk(self, chunk: bytes) -> bytes:
        self._saving_bytes += len(chunk)
        return chunk

    def _saved(self, meta: SnapshotMeta) -> None:
        assert self._saving == meta, f"snapshot {meta.index} is done, but {self._saving} was begun"
        self._saving = None
        self._snapshot_bytes = self._saving_bytes
        self._has_given_up = False
        core = self.core
        if meta.index <= core.snapshot_index:
            return  # A newer snapshot has arrived from the leader in the meantime.
        core.snapshot_saved(meta)
        self._compact_to = self._find_catch_up(meta.index)
        self._compact()
        self._log.info("saved the snapshot at index %d", meta.index)
        self.pump()

    def _find_catch_up(self, last_index: int) -> int:
        """Return the index to compact to, keeping a margin below `last_index` for followers."""
        log = self.core.log
        keep_from = max(log.base.index, last_index - self._catch_up_entries)
        while keep_from < last_index and log.size_since(keep_from) > CATCH_UP_BYTES:
            keep_from += max(1, (last_index - keep_from) // 2)
        return keep_from

    def _compact(self) -> None:
        """Free the next batch of entries that are no longer needed. Runs after each write."""
        core, compact_to = self.core, self._compact_to
        base_index = core.log.base.index
        if compact_to > base_index:
            step_to = min(self._retain_for_followers(compact_to), base_index + COMPACTED_ENTRIES)
            if step_to > base_index:
                core.compact(step_to)

    def _retain_for_followers(self, compact_to: int) -> int:
        """Lower `compact_to` so that followers can continue from the snapshot they were sent."""
        log, retain_from = self.core.log, compact_to
        max_bytes = self._snapshot_bytes + self.extra_retained_bytes
        for server_id, raft_index in self.core.catch_up_indexes().items():
            if log.size_since(raft_index) - log.size_since(compact_to) <= max_bytes:
                retain_from = min(retain_from, raft_index)
            elif raft_index < log.base.index + COMPACTED_ENTRIES:
                self._log.warning(
                    "%x is more than %d MiB behind and will need another snapshot; it is down, or "
                    "its link, disk or CPU is too slow for the current write rate",
                    server_id,
                    max_bytes >> 20,
                )
        return retain_from

    def _given_up(self, meta: SnapshotMeta, tell: Callable[[], None]) -> None:
        assert self._saving == meta, f"snapshot {meta.index} is not {self._saving}"
        self._saving = None
        if not self._has_given_up:
            self._log.warning(
                "abandoned the snapshot at index %d, because the disk is full or the state could"
                " not be captured",
                meta.index,
            )
            self._has_given_up = True
        tell()

    # -------------------------------------------------------------------------------- reads

    def _is_retry_due(self) -> bool:
        """Return whether reads wait for a request that may be lost, or went to a former leader."""
        is_overdue = self._ticks_since_request >= self._read_retry_ticks
        is_outdated = self._request_term != self.core.term
        return (is_overdue or is_outdated) and any(self._asked_reads.values())

    def _ask_reads(self) -> None:
        reads, self._new_reads = self._new_reads, []
        context = self._next_context
        self._next_context += 1
        # This cannot raise ProposalDropped, because there is a leader.
        self.core.read_index(context)
        self._asked_reads[context] = reads
        self._request_term, self._ticks_since_request = self.core.term, 0

    def _confirm_reads(self, context: int, read_index: int) -> None:
        """Confirm the reads that had begun when the request with this context was sent.

        The response counts even if the request has been repeated since. Otherwise, no read would
        complete while a round trip takes longer than the retry interval.
        """
        for asked in list(self._asked_reads):
            if asked > context:
                break
            reads = self._asked_reads.pop(asked)
            if reads:
                self._confirmed_reads.append((read_index, reads))

    def _serve_reads(self) -> None:
        applied_index = self.core.applied_index
        waiting: list[tuple[int, list[ReadDone]]] = []
        ready: list[ReadDone] = []
        for read_index, reads in self._confirmed_reads:
            if read_index <= applied_index:
                ready.extend(reads)
            else:
                waiting.append((read_index, reads))
        self._confirmed_reads = waiting
        for done in ready:
            done()
