"""Runs a driver in an asyncio event loop, with real files and a real network.

All methods must be called on the loop's thread. `raft.runtime.disk_threads` does the blocking I/O.
"""

import asyncio
import logging
import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from raft.consensus.config import CoreConfig
from raft.consensus.core import Core
from raft.consensus.state import CheckProposal, accept_proposal
from raft.durations import DiskDurations
from raft.errors import HistoryForked, LogLost, RaftError, Stopped, show_id
from raft.interfaces import Recovered, StateMachine, Transport
from raft.membership import ConfigChange
from raft.messages import Envelope
from raft.runtime.batching import Batcher
from raft.runtime.disk_threads import DiskThread, Job, OnFailure, StartWorker, ThreadedStorage
from raft.runtime.driver import CATCH_UP_ENTRIES, Driver, ReadDone
from raft.runtime.history_check import HistoryCheck
from raft.runtime.ticker import Ticker
from raft.storage.disk import DiskStorage

# The initial and maximum backoff after a follower fails to store a snapshot. Backing off avoids
# repeatedly sending a large snapshot to a disk that may stay full for days.
_FIRST_WAIT_SECONDS: Final = 0.1
_LONGEST_WAIT_SECONDS: Final = 30.0

log = logging.getLogger(__name__)


@dataclass(slots=True)
class Leadership:
    """The current term and leader, as far as this server knows."""

    term: int
    leader: int  # 0 if no leader is known
    role: str  # this server's own role


class _StopOnBug:
    """Stops the node on any exception except RaftError, since the node may now be inconsistent."""

    def __init__(self, fail: OnFailure) -> None:
        self._fail = fail

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if error is None:
            return  # Return early, because the checks below would slow down every call.
        if isinstance(error, Exception) and not isinstance(error, RaftError):
            self._fail(error)


class Node:
    """One server of a cluster, driven by callbacks instead of futures.

    Unlike `Server.propose`, `propose` returns no result. The state machine receives every committed
    entry, and is responsible for matching it to the waiting client.
    """

    def __init__(
        self,
        config: CoreConfig,
        recovered: Recovered,
        disk: DiskStorage,
        transport: Transport,
        machine: StateMachine,
        *,
        rng: random.Random,
        on_failure: OnFailure,
        on_leadership: Callable[[Leadership], None],
        check_proposal: CheckProposal = accept_proposal,
        clock: Callable[[], int] = time.monotonic_ns,
        logger: logging.Logger | None = None,
        start_worker: StartWorker = DiskThread,
        catch_up_entries: int = CATCH_UP_ENTRIES,
    ) -> None:
        """Create a node without starting it.

        After a failed write or an internal error, the node stops and calls `on_failure`, possibly
        from another thread. On the leader, `check_proposal` receives the kind and data of each
        proposal from another server, and can raise ValueError to keep it out of the log.

        `clock` returns nanoseconds and is used to measure cluster time. `start_worker` starts the
        thread that writes the log. After a snapshot, `catch_up_entries` entries are kept in memory
        for lagging followers.
        """
        self._loop = asyncio.get_running_loop()
        self._storage = ThreadedStorage(
            disk, self._loop, self._fail, self._enter, start_worker, clock
        )
        # Callers may read the core, but must not modify it.
        self.core = Core(
            config,
            recovered,
            rng,
            clock,
            logger or logging.getLogger("raft"),
            check_proposal,
        )
        self._history = HistoryCheck(self.core, transport, clock)
        self._driver = self._storage.driver = Driver(
            self.core,
            self._storage,
            self._history,
            machine,
            first_context=rng.getrandbits(62) + 1,
            read_retry_ticks=config.election_ticks,
            log=log,
            catch_up_entries=catch_up_entries,
        )
        self._on_failure = on_failure
        self._guard = _StopOnBug(self._fail)
        self._tick_seconds = config.tick_seconds
        self._heartbeat_seconds = config.heartbeat_ticks * config.tick_seconds
        # The number of heartbeats sent a whole interval late because the event loop was busy
        self.late_heartbeats = 0
        self._on_leadership = on_leadership
        # The value most recently passed to `on_leadership`.
        self.leadership = Leadership(self.core.term, self.core.leader, self.core.role)
        self._armed = False
        self._batcher = Batcher()
        self._stopped = False
        self._ticker = Ticker(self._driver, config.tick_seconds, self._tick)
        # For each follower that failed to store a snapshot: the retry timer, and the next backoff.
        self._snapshot_waits: dict[int, tuple[asyncio.TimerHandle, float]] = {}

    def start(self) -> None:
        """Apply the entries that are known to be committed, then start the timer.

        The state machine must already have been restored from the newest snapshot.
        """
        self._storage.start()
        self._pump()
        self._driver.run_soon = lambda step: self._loop.call_soon(self._enter, step)
        self._ticker.start()

    # ------------------------------------------------------------------------------- requests

    def propose(self, data: bytes) -> None:
        """Ask the leader to append `data` to the log.

        Raises ProposalDropped if the proposal is rejected immediately, and Stopped if the node has
        stopped. If the leader rejects the proposal later, `StateMachine.reject` is called.
        """
        if self._stopped:
            raise Stopped("the node is stopped")
        with self._guard:
            self._ticker.catch_up()
            self.core.propose(data)
        self._batcher.add()
        self._arm()

    def propose_config(self, change: ConfigChange) -> None:
        """Ask the leader to append a membership change. Raises the same errors as `propose`."""
        if self._stopped:
            raise Stopped("the node is stopped")
        with self._guard:
            self._ticker.catch_up()
            self.core.propose_config(change)
        self._arm()

    def read_index(self, done: ReadDone) -> None:
        """Call `done` once all entries committed so far have been applied (thesis 6.4)."""
        if self._stopped:
            raise Stopped("the node is stopped")
        self._driver.read_index(done)
        self._arm()

    def save_snapshot(self, given_up: Job = lambda: None) -> bool:
        """Start saving a snapshot of the current state.

        Returns False if nothing has changed since the last snapshot, or if another is being
        written. Calls `given_up` if the disk is full or reading the captured state fails.
        """
        with self._guard:
            return not self._stopped and self._driver.save_snapshot(given_up)

    def limit_log(self, max_bytes: int) -> None:
        """Evict old entries from memory if the log exceeds `max_bytes`. They remain on disk.

        A follower that lacks evicted entries can only catch up from a snapshot, so the caller must
        save one whenever `core.needs_snapshot` is true.
        """
        with self._guard:
            self._driver.limit_log(max_bytes)

    async def transfer_leadership(self, transferee: int, timeout_seconds: float) -> None:
        """Ask a voter to take over, and wait until it or any other server is the new leader.

        Raises NotLeader if this server is not the leader, ProposalDropped if `transferee` is not a
        voter, Stopped if the node has stopped, and TimeoutError if no server takes over in time.
        """
        if self._stopped:
            raise Stopped("the node is stopped")
        with self._guard:
            self._ticker.catch_up()
            self.core.transfer_leadership(transferee)
        self._arm()
        deadline = self._loop.time() + timeout_seconds
        while self.core.role == "leader" or self.core.leader == 0:
            if self._loop.time() > deadline:
                raise TimeoutError(
                    f"{show_id(transferee)} did not take over in {timeout_seconds:g} s"
                )
            await asyncio.sleep(self._tick_seconds / 10)

    def save_commit_index(self) -> None:
        """Start writing the commit index, so that a restart applies all that is committed now."""
        if len(self.core.configuration.servers) > 1:
            self.core.save_commit_index()
            self._enter(self._driver.pump)

    async def stop(self, *, is_planned: bool = False) -> None:
        """Stop the timer, finish pending writes and close the disk.

        The transport must be stopped first. A planned stop also saves the commit index, so that
        the server will notice if the cluster loses even its last entries.
        """
        if is_planned and not self._stopped and (write := self.core.last_write()):
            self._storage.write(write, lambda: None)
        self._stopped = True
        self._ticker.stop()
        await self._storage.stop()

    # ----------------------------------------------------------------------- transport events

    def receive(self, envelopes: list[Envelope]) -> None:
        """Handle messages from other servers.

        Calls `on_failure` if the messages reveal that this server has lost part of its log, or
        that the leader has another history. Responses are sent with the pending batch of proposals,
        or immediately if there is none.
        """
        if self._stopped:
            return
        try:
            self._ticker.catch_up()
            self._history.step(envelopes)
        except Exception as error:
            if isinstance(error, (LogLost, HistoryForked)):
                self._storage.record_unusable(error)
            self._fail(error)
            return
        if not self._armed:
            self._enter(self._driver.pump)

    def report_unreachable(self, server_id: int) -> None:
        """Report that messages to a server are being lost, so that the leader probes it."""
        self._report(partial(self.core.report_unreachable, server_id))

    def report_reachable(self, server_id: int) -> None:
        """Report a new connection to a server, so that what it has missed is sent immediately."""
        self._enter(partial(self._history.greet, server_id))
        if self.core.leader in (server_id, 0):
            self._driver.retry_reads()
        if server_id in self._snapshot_waits:
            timer, _ = self._snapshot_waits.pop(server_id)
            if timer.when() > self._loop.time():
                timer.cancel()
                self._end_snapshot(server_id, False)
        self._report(partial(self.core.report_reachable, server_id))

    def report_receiving(self, server_id: int) -> None:
        """Report that part of a large message has arrived, which counts as a heartbeat."""
        self._report(partial(self.core.report_receiving, server_id))

    def report_leader_lost(self) -> None:
        """Report that the leader has closed its connections, so that an election begins soon.

        The kernel closes them when the leader's process exits. The followers then campaign, tens of
        milliseconds apart, without waiting for an election timeout. A single dropped connection
        cannot depose a healthy leader, because members that still hear from it deny their votes.
        """
        self._report(self.core.report_leader_lost)

    def campaign(self) -> None:
        """Start an election now. Servers that still have a leader will refuse to vote."""
        self._report(self.core.campaign)

    def probe_disks(self, *, everywhere: bool = True) -> None:
        """Test the idle disks of the cluster, or only this server's; see `Core.probe_disks`."""
        self._report(partial(self.core.probe_disks, everywhere=everywhere))

    def report_snapshot(self, server_id: int, delivered: bool) -> None:
        """Report whether a follower has received the snapshot that was sent to it.

        Failed transfers are retried with increasing delays.
        """
        _, seconds = self._snapshot_waits.pop(server_id, (None, _FIRST_WAIT_SECONDS))
        if delivered:
            self._end_snapshot(server_id, True)
        else:
            timer = self._loop.call_later(seconds, self._end_snapshot, server_id, False)
            self._snapshot_waits[server_id] = timer, min(2 * seconds, _LONGEST_WAIT_SECONDS)

    def _end_snapshot(self, server_id: int, delivered: bool) -> None:
        self._report(partial(self.core.report_snapshot, server_id, delivered=delivered))

    # ---------------------------------------------------------------------------------- state

    @property
    def disk_durations(self) -> DiskDurations:
        """Latency statistics for all disk writes so far."""
        return self._storage.durations

    @property
    def forked_peers(self) -> list[int]:
        """The servers that this one ignores, because they have another history."""
        return self._history.forked_peers

    @property
    def fork_index(self) -> int:
        """The highest index by which a peer's history is known to differ, or 0 if none does."""
        return self._history.fork_index

    def wait_for_log(self, done: Callable[[], None]) -> None:
        """Call `done` once all pending log writes finish, which is never if the disk hangs."""
        self._storage.wait_for_log(done)

    # ------------------------------------------------------------------------------- the loop

    def _fail(self, error: BaseException) -> None:
        self._stopped = True
        self._on_failure(self._storage.explain(error))

    def _report(self, event: Callable[[], None]) -> None:
        """Pass an event to the core, and schedule the resulting work."""
        self._enter(event)
        self._arm()

    def _arm(self) -> None:
        if not self._armed:
            self._armed = True
            self._loop.call_soon(self._pump)

    def _pump(self) -> None:
        if self._batcher.wait():
            self._loop.call_soon(self._pump)
        else:
            self._armed = False
            self._enter(self._driver.pump)

    def _enter(self, step: Callable[[], None]) -> None:
        """Run a driver step, and stop the node if the step raises an exception."""
        if self._stopped:
            return
        try:
            self._ticker.catch_up()
            step()
            self._ticker.review()
            self._watch_leadership()
        except Exception as error:
            self._fail(error)

    def _watch_leadership(self) -> None:
        core, known = self.core, self.leadership
        if core.leader != known.leader or core.term != known.term or core.role != known.role:
            self.leadership = Leadership(core.term, core.leader, core.role)
            self._on_leadership(self.leadership)

    def _tick(self, late_seconds: float) -> None:
        if late_seconds > self._heartbeat_seconds and self.core.role == "leader":
            self.late_heartbeats += len(self.core.configuration.servers) - 1
        self._enter(self._driver.tick)
        if not self._armed:
            self._enter(self._driver.pump)
