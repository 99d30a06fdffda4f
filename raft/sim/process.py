"""Runs a server from startup until it crashes, as `raft.runtime.node` does in a real process.

The production core, driver and storage all run in virtual time. Only the disk survives a crash.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Final, Protocol

from raft.codec import decode_envelopes
from raft.consensus.config import CoreConfig
from raft.consensus.quorum import has_quorum
from raft.consensus.state import CheckProposal, accept_proposal
from raft.interfaces import Recovered, Rejected, StateMachine, Write
from raft.membership import ConfigChange
from raft.messages import Envelope
from raft.runtime.driver import Driver
from raft.sim.checked_core import CheckedCore
from raft.sim.clock import NANOSECONDS
from raft.sim.errors import Unsafe
from raft.sim.storage import TimedStorage
from raft.sim.world import World
from raft.storage.disk import DiskStorage
from raft.types import Configuration, Entry, SnapshotMeta

Action = Callable[[], None]

# The maximum number of steps in which a process restores a snapshot.
_MOST_STEPS: Final = 5


class Machine(StateMachine, Protocol):
    """A state machine that can compute a checksum of its state."""

    def fingerprint(self) -> int:
        """Return a checksum of the state."""


class Host(Protocol):
    """The server on which a process runs."""

    def transmit(self, envelopes: list[Envelope]) -> None:
        """Send messages over the simulated network."""

    def failed(self, process: Process, error: OSError) -> None:
        """Terminate a process because of a disk error."""


class Process:
    """A running server.

    Invariants:
      1. Once the process has exited, none of its actions run.
      2. While it is paused, its actions are queued, and they run in order when it resumes.
    """

    def __init__(
        self,
        world: World,
        config: CoreConfig,
        disk: DiskStorage,
        recovered: Recovered,
        machine: Callable[[Process], Machine],
        server: Host,
    ) -> None:
        self.server_id = config.server_id
        self.ended = False
        # The time at which the latest pause ends.
        self.paused_until = 0
        # Actions that were queued during a pause.
        self._backlog: list[Action] = []
        # The time until which the disk is slow.
        self.slow_until = 0
        self._world = world
        self._clock = world.clock
        self._server = server
        self._random = world.stream(f"process {config.server_id} {world.clock.now}")
        drift = world.options.drift
        self._drift = self._random.uniform(1 - drift, 1 + drift)
        self._armed = False
        self._ticks = 0
        # The tick at which the last message from each server arrived.
        self._heard: dict[int, int] = {}
        # The last term in which this server was leader, and the tick at which it was elected or its
        # configuration last changed.
        self._led = (0, 0)
        self._led_configuration = Configuration()
        # Called after each driver step, at the point where a real `Node` checks for a new leader.
        self.on_step: Action = _do_nothing
        self.on_end: Action = _do_nothing
        # Returns whether a server's address is known. Messages to unknown servers are dropped.
        self.knows: Callable[[int], bool] = _knows_all
        # The argument of `Node` with this name. The state machine may set it when it is created.
        self.check_proposal: CheckProposal = accept_proposal
        self.later(0, self.pump)
        self.storage = TimedStorage(disk, self)
        self.recovered = recovered
        self.machine = machine(self)
        snapshot = recovered.snapshot
        if snapshot is not None:
            self.machine.restore(snapshot, disk.read_snapshot(snapshot))
        # Offset each process's clock differently, because a monotonic clock's origin is arbitrary.
        offset = world.stream(f"clock {config.server_id} {world.clock.now}").getrandbits(50)
        self.core = CheckedCore(
            config,
            recovered,
            self._random,
            lambda: offset + world.clock.now * NANOSECONDS,
            world.logger,
            world.facts,
            self.check_proposal,
        )
        self.driver = Driver(
            self.core,
            self.storage,
            self,
            CheckedMachine(self, world),
            first_context=self._random.getrandbits(62) + 1,
            read_retry_ticks=config.election_ticks,
            catch_up_entries=world.options.catch_up_entries,
            log=world.logger,
        )
        self.driver.run_soon = self._run_soon
        self.later(self._random.randrange(world.options.tick_us), self._tick)

    # ------------------------------------------------------------------------------- inputs

    def propose(self, data: bytes) -> None:
        """Ask the leader to append `data` to the log. Raises ProposalDropped if refused."""
        self.core.propose(data)
        self.arm()

    def propose_config(self, change: ConfigChange) -> None:
        """Ask the leader to append a membership change. Raises ProposalDropped if refused."""
        self.core.propose_config(change)
        self.arm()

    def campaign(self) -> None:
        self.core.campaign()
        self.arm()

    def read_index(self, done: Action) -> None:
        """Call `done` once all currently committed entries have been applied."""
        self.driver.read_index(done)
        self.arm()

    def receive(self, frame: bytes) -> None:
        self.later(0, partial(self._receive, decode_envelopes(frame)))

    def arm(self) -> None:
        """Schedule `pump` for the end of this event-loop iteration, unless already scheduled."""
        if not self._armed:
            self._armed = True
            self.later(self._random.randrange(self._world.options.loop_us + 1), self.pump)

    def pump(self) -> None:
        """Run the driver, and save a snapshot if one is due."""
        self._armed = False
        self.enter(self.driver.pump)
        core, snapshot_entries = self.core, self._world.options.snapshot_entries
        since_snapshot = core.log.applied_index - core.snapshot_index
        is_due = snapshot_entries and since_snapshot >= snapshot_entries
        if (is_due or core.log.has_gap) and not core.restoring:
            self.driver.save_snapshot()

    def enter(self, step: Action) -> None:
        step()
        self.on_step()

    def later(self, delay: int, action: Action) -> None:
        self._clock.after(delay, partial(self._run, action))

    def _run_soon(self, step: Action) -> None:
        """Run a driver step after a random delay, as if the loop were busy for up to a tick."""
        self.later(self._random.randrange(self._world.options.tick_us), partial(self.enter, step))

    def pause(self, delay: int) -> None:
        """Pause the process for `delay` microseconds."""
        self.paused_until = self._clock.now + delay

    def resume(self) -> None:
        self.paused_until = min(self.paused_until, self._clock.now)
        self._clock.after(0, self._wake)

    def end(self) -> None:
        self.ended = True
        self.on_end()

    # ------------------------------------------------------- methods used by other components

    def send(self, envelopes: list[Envelope]) -> None:
        facts, core = self._world.facts, self.core
        for envelope in envelopes:
            facts.promised(envelope, core)
        self._server.transmit(envelopes)

    def hears(self, server_id: int) -> bool:
        """Return whether this process has ever received a message from `server_id`."""
        return server_id in self._heard

    def draw_write_us(self) -> int:
        world = self._world
        usual = world.options.write_us
        is_laggard = self.server_id == world.options.laggard and not world.is_healed
        if is_laggard or world.clock.now < self.slow_until:
            usual = world.options.slow_us
        return usual // 2 + self._random.randrange(usual * 2 + 1 - usual // 2)

    def begin_write(self, write: Write) -> None:
        self._world.facts.begin_write(self.core, write)

    def end_write(self, write: Write) -> None:
        self._world.facts.end_write(self.server_id, write)

    def disk_filled(self, *, full: bool) -> None:
        self._world.trace(f"{self.server_id:x} {'lacks' if full else 'has'} room")
        self._world.count("servers that lacked room" if full else "servers that had room again")
        self.driver.disk_filled(full=full)
        self.arm()

    def write_refused(self, write: Write) -> None:
        self._world.count("writes without room")
        self.enter(partial(self.driver.write_refused, write))

    # -------------------------------------------------------------------------------- helpers

    def _run(self, action: Action) -> None:
        now = self._clock.now
        if self._backlog or now < self.paused_until:
            if not self._backlog:
                self._clock.after(max(self.paused_until - now, 0), self._wake)
            self._backlog.append(action)
        elif not self.ended:
            self._do(action)

    def _wake(self) -> None:
        """Run the queued actions, unless the process has been paused again."""
        wait = self.paused_until - self._clock.now
        if wait > 0:
            self._clock.after(wait, self._wake)
            return
        backlog, self._backlog = self._backlog, []
        for action in backlog:
            if not self.ended:
                self._do(action)

    def _do(self, action: Action) -> None:
        try:
            action()
        except OSError as error:
            self._server.failed(self, error)

    def _receive(self, envelopes: list[Envelope]) -> None:
        for envelope in envelopes:
            self._heard[envelope.sender] = self._ticks
        self.driver.step(envelopes)
        self.arm()

    def _tick(self) -> None:
        world = self._world
        self.later(
            round(world.options.tick_us * (1 if world.is_healed else self._drift)), self._tick
        )
        self._ticks += 1
        self.enter(self.driver.tick)
        if world.options.check_quorum and self.core.role == "leader":
            self._require_hearers()
        self.arm()

    def _require_hearers(self) -> None:
        """Check that a leader steps down if it stops hearing from a quorum (thesis 6.2)."""
        core, now = self.core, self._ticks
        configuration = core.configuration
        if self._led[0] != core.term or configuration != self._led_configuration:
            # Give the other servers time to respond to a new leader or configuration.
            self._led, self._led_configuration = (core.term, now), configuration
        oldest = now - 2 * self._world.options.election_ticks - 1
        if self._led[1] >= oldest:
            return
        heard = [server_id for server_id, when in self._heard.items() if when >= oldest]
        if not has_quorum(configuration, [core.server_id, *heard]):
            raise Unsafe(f"{core.server_id:x} leads, but hears only {heard} of {configuration}")


def _do_nothing() -> None:
    pass


def _knows_all(server_id: int) -> bool:
    return True


class CheckedMachine:
    """Checks that a state machine applies each committed entry once and in order."""

    def __init__(self, process: Process, world: World) -> None:
        self._machine = process.machine
        self._server_id = process.server_id
        self._facts = world.facts
        self._trace = world.trace
        self._random = world.stream(f"machine {process.server_id} {world.clock.now}")
        self._index = process.core.applied_index

    def apply(self, entries: list[Entry]) -> int:
        """Apply the entries, sometimes stopping early as a slow state machine would."""
        count = self._random.randint(1, len(entries)) if self._random.random() < 0.2 else None
        entries = entries[:count]
        for entry in entries:
            self._advance(entry)
        self._machine.apply(entries)
        self._facts.applied(self._server_id, self._index, self._machine.fingerprint())
        self._trace(f"{self._server_id:x} applied {self._index}")
        return len(entries)

    def apply_config(self, entry: Entry, change: ConfigChange) -> bool:
        self._advance(entry)
        return self._machine.apply_config(entry, change)

    def configured(self, configuration: Configuration) -> None:
        self._trace(f"{self._server_id:x} configured {configuration}")
        self._facts.configured(self._index, configuration)
        self._machine.configured(configuration)

    def capture(self) -> Iterator[bytes]:
        return self._machine.capture()

    def restore(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> None:
        if meta.index <= self._index:
            raise Unsafe(f"{self._server_id:x} goes back from {self._index} to {meta.id}")
        self._machine.restore(meta, chunks)
        self._index = meta.index
        self._facts.applied(self._server_id, self._index, self._machine.fingerprint())
        self._trace(f"{self._server_id:x} restored {meta.id}")

    def restore_in_steps(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> Iterator[None]:
        """Yield a random number of times before restoring, as if the snapshot were large."""
        for _ in range(self._random.randrange(_MOST_STEPS)):
            yield
        self.restore(meta, chunks)

    def reject(self, rejected: Rejected) -> None:
        self._machine.reject(rejected)

    def _advance(self, entry: Entry) -> None:
        if entry.index != self._index + 1:
            raise Unsafe(f"{self._server_id:x} applies {entry.index} after {self._index}")
        self._facts.apply_entry(self._server_id, entry)
        self._index = entry.index
