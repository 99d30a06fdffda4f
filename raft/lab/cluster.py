"""The lab's command language, and a cluster that only acts when a command tells it to.

`LabCluster.execute` runs one line, such as `deliver 1 2`, and returns lines that show what the
servers sent and how their state changed. Entries are written as index@term. `COMMANDS` lists all
commands.
"""

import logging
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, fields, replace
from typing import Any, Final

from raft.consensus.config import CoreConfig
from raft.consensus.core import Core
from raft.errors import NotLeader, ProposalDropped, RaftError
from raft.lab.changes import View, describe_changes
from raft.lab.server import Checks, Disk, Invariants, LabServer, MakeCore, State, bootstrap_disk
from raft.lab.words import (
    MAX_TICKS,
    LabError,
    Unexpected,
    Unsettled,
    read_id,
    read_ids,
    read_number,
    read_pairs,
    require_words,
    suggest,
)
from raft.membership import ADD_LEARNER, ADD_VOTER, REMOVE, Change, ConfigChange
from raft.messages import Append, Envelope, InstallSnapshot
from raft.sim.describe import (
    describe_configuration,
    describe_data,
    describe_entries,
    describe_envelope,
)
from raft.types import NORMAL, Entry, EntryID, HardState

# The payload of the entries that `given` writes.
GIVEN: Final = b"given"
_KINDS: Final = {"add": ADD_VOTER, "learner": ADD_LEARNER, "remove": REMOVE}
# The settings that `cluster` accepts.
_OPTIONS: Final = {
    option.name: option.type
    for option in fields(CoreConfig)
    if option.name not in ("server_id", "tick_seconds")
}
# `stabilize` gives up after this many messages, because a buggy core could send them forever.
_MAX_DELIVERIES: Final = 3_000
_REPLAYED: Final = 8


@dataclass(frozen=True, slots=True)
class Command:
    usage: str
    help: str
    # Runs the command and returns its output lines, or None if there is no output.
    method: Callable[..., Iterable[str] | None]


COMMANDS: Final[dict[str, Command]] = {}


def _command[Method: Callable[..., list[str] | None]](
    usage: str, text: str
) -> Callable[[Method], Method]:
    """Register a `LabCluster` method as a command whose arguments are the words after its name."""

    def add(method: Method) -> Method:
        COMMANDS[usage.split()[0]] = Command(usage, text, method)
        return method

    return add


class _Collector(logging.Handler):
    def __init__(self, lines: list[str]) -> None:
        super().__init__(logging.WARNING)
        self.lines = lines

    def emit(self, record: logging.LogRecord) -> None:
        self.lines.append(f"  {record.levelname.lower()}: {record.getMessage()}")


@dataclass(slots=True)
class LabCluster:
    """A set of servers, and the messages in flight between them."""

    make_core: MakeCore = Core
    make_checks: Callable[[], Checks] = Invariants
    servers: dict[int, LabServer] = field(default_factory=dict)
    disks: dict[int, Disk] = field(default_factory=dict)
    in_flight: list[Envelope] = field(default_factory=list)
    # The most recent messages that each server has received.
    received: dict[int, deque[Envelope]] = field(default_factory=dict)
    # Maps each server to its side of the network partition.
    parts: dict[int, int] = field(default_factory=dict)
    voters: tuple[int, ...] = ()
    options: dict[str, Any] = field(default_factory=dict)
    snapshots: dict[EntryID, State] = field(default_factory=dict)
    logged: list[str] = field(default_factory=list)
    starts: int = 0
    # The number of reads so far, used to generate read contexts.
    reads: int = 0
    shows_messages: bool = True
    # Whether to skip describing server changes, which makes commands faster.
    is_silent: bool = False
    # For each index, the first server that applied it and the entry that it applied.
    applied: dict[int, tuple[int, Entry]] = field(default_factory=dict)
    # The message that is being handled, or whose handling failed.
    receiving: Envelope | None = None
    # The reason for the most recent server failure, or "" if there has been none.
    failure: str = ""
    # Whether two servers have applied different entries.
    differs: bool = False

    def execute(self, line: str) -> list[str]:
        """Run a command and return its output lines. Raises LabError if it is invalid or fails."""
        name, *words = line.split() or [""]
        if not name or name.startswith("#"):
            return []
        command = COMMANDS.get(name)
        if command is None:
            raise LabError(f"unknown command {name!r}{suggest(name, COMMANDS)}; see `help`")
        if name != "cluster" and not self.disks:
            raise LabError("there is no cluster yet; create one with: cluster voters=1,2,3")
        require_words(command.method, command.usage, self, *words)
        return list(command.method(self, *words) or [])

    # ---------------------------------------------------------------------------------- setup

    @_command("cluster voters=1,2,3 [OPTION=VALUE ...]", "start a new cluster")
    def _cluster(self, *words: str) -> None:
        values = read_pairs(words, ["voters", *_OPTIONS])
        voters = read_ids(values.pop("voters", "1,2,3"))
        if not voters or len(set(voters)) < len(voters):
            raise LabError("list each server once, for example: cluster voters=1,2,3")
        options: dict[str, Any] = {"election_ticks": 10, "heartbeat_ticks": 1}
        for name, value in values.items():
            options[name] = (
                bool(read_number(value)) if _OPTIONS[name] is bool else read_number(value)
            )
        try:
            CoreConfig(1, **options)
        except ValueError as error:
            raise LabError(str(error)) from error
        self.servers, self.disks, self.in_flight, self.parts = {}, {}, [], {}
        self.voters, self.options, self.applied, self.differs = voters, options, {}, False
        self.received = {}
        for server_id in voters:
            self.disks[server_id] = bootstrap_disk(voters)
            self._start(server_id)

    @_command("server S", "start an empty server S, which `change` can add later")
    def _server(self, server: str) -> None:
        server_id = read_id(server)
        if server_id in self.disks:
            raise LabError(f"server {server_id} already exists; choose another ID")
        self.disks[server_id] = Disk()
        self._start(server_id)

    @_command("given S TERM,TERM,... [term=N] [commit=N]", "restart S with a log of these terms")
    def _given(self, server: str, terms: str, *words: str) -> None:
        server_id, (first, *others) = self._known(server), read_ids(terms) or (0,)
        if first != 1 or others != sorted(others):
            raise LabError(
                "the terms must start at 1, for the entry that lists the voters, and never decrease"
            )
        disk = bootstrap_disk(self.voters)
        options = {
            name: read_number(text) for name, text in read_pairs(words, ["term", "commit"]).items()
        }
        for index, term in enumerate(others, 2):
            disk.entries.append(Entry(index, term, NORMAL, GIVEN))
        term = max(options.get("term", 0), disk.entries[-1].term)
        commit = options.get("commit", 1)
        if not 1 <= commit <= len(disk.entries):
            raise LabError(f"commit must be between 1 and {len(disk.entries)}, not {commit}")
        disk.hard_state = HardState(term, 0, commit)
        self.disks[server_id] = disk
        self._start(server_id)

    @_command("lead S", "make S win an election, without showing the messages")
    def _lead(self, server: str) -> None:
        self._campaign(server)
        self._stabilize()
        if self._running(server).core.role != "leader":
            raise LabError(f"{server} was not elected; run `campaign {server}` to see why")

    # --------------------------------------------------------------------------------- inputs

    @_command("tick S [N]", "advance S by N ticks; an election timeout is 10 to 19")
    def _tick(self, server: str, count: str = "1") -> list[str]:
        number = read_number(count, MAX_TICKS)
        return self._show(self._running(server), lambda running: running.tick(number))

    @_command(
        "wait [N]", "advance all servers by N ticks, deliver all messages, and show the changes"
    )
    def _wait(self, count: str = "1") -> list[str]:
        lines: list[str] = []
        self.shows_messages = False
        try:
            for _ in range(read_number(count, MAX_TICKS)):
                for server in list(self.servers.values()):
                    lines += self._show(server, lambda running: running.tick())
                lines += self._stabilize()
        finally:
            self.shows_messages = True
        return lines

    @_command("campaign S", "make S start an election now")
    def _campaign(self, server: str) -> list[str]:
        return self._do(server, lambda core: core.campaign())

    @_command("propose S TEXT ...", "propose entries on S")
    def _propose(self, server: str, text: str, *texts: str) -> list[str]:
        def propose(core: Core) -> None:
            for proposal in (text, *texts):
                core.propose(proposal.encode())

        return self._do(server, propose)

    @_command("read S", "begin a linearizable read on S")
    def _read(self, server: str) -> list[str]:
        self.reads += 1
        return self._do(server, lambda core: core.read_index(self.reads))

    @_command("change S add=N learner=N remove=N ...", "propose a membership change on S")
    def _change(self, server: str, *words: str) -> list[str]:
        changes = []
        for word in words:
            ((kind, number),) = read_pairs([word], _KINDS).items()
            changes.append(Change(_KINDS[kind], read_id(number)))
        if not changes:
            raise LabError("specify a change, for example: change 1 remove=3")
        change = ConfigChange(tuple(changes))
        return self._do(server, lambda core: core.propose_config(change))

    @_command("transfer S TO", "ask the leader S to hand over to another voter")
    def _transfer(self, server: str, to: str) -> list[str]:
        transferee = self._known(to)
        return self._do(server, lambda core: core.transfer_leadership(transferee))

    @_command("unreachable S TO", "tell S that its messages to another server are lost")
    def _unreachable(self, server: str, to: str) -> list[str]:
        other = self._known(to)
        return self._do(server, lambda core: core.report_unreachable(other))

    # -------------------------------------------------------------------------------- network

    @_command("deliver [FROM] [TO]", "deliver the messages in flight; * stands for any server")
    def _deliver(self, sender: str = "*", recipient: str = "*") -> list[str]:
        return [line for envelope in self._take(sender, recipient) for line in self._pass(envelope)]

    @_command("drop [FROM] [TO]", "drop the messages in flight; * stands for any server")
    def _drop(self, sender: str = "*", recipient: str = "*") -> list[str]:
        return [line for envelope in self._take(sender, recipient) for line in self._lose(envelope)]

    @_command("duplicate", "duplicate all messages in flight")
    def _duplicate(self) -> None:
        self.in_flight += self.in_flight

    @_command("replay S", "deliver the last messages that S received once more, as late duplicates")
    def _replay(self, server: str) -> list[str]:
        received = [*self.received.get(self._known(server), ())]
        return [line for envelope in received for line in self._pass(envelope, is_new=False)]

    @_command("cut", "remove the last entry of each Append in flight, as if messages were smaller")
    def _cut(self) -> None:
        for envelope in self.in_flight:
            message = envelope.message
            if isinstance(message, Append):
                # Replace the message with a copy, because the sender may still be using it.
                envelope.message = replace(message, entries=message.entries[:-1])

    @_command("reverse", "reverse the order of the messages in flight")
    def _reverse(self) -> None:
        self.in_flight.reverse()

    @_command("stabilize", "deliver messages until none is in flight")
    def _stabilize(self) -> list[str]:
        output: list[str] = []
        for _ in range(_MAX_DELIVERIES):
            if not self.in_flight:
                return output
            output += self._pass(self.in_flight.pop(0))
        raise Unsettled(
            f"the servers are still sending messages after {_MAX_DELIVERIES} deliveries. The next"
            f" one is {describe_envelope(self.in_flight[0])}"
        )

    @_command("partition S,S S ...", "partition the network; messages between the groups are lost")
    def _partition(self, *parts: str) -> None:
        self.parts = {
            self._known(server): i for i, part in enumerate(parts) for server in part.split(",")
        }

    @_command("heal", "remove the partition")
    def _heal(self) -> None:
        self.parts = {}

    # ----------------------------------------------------------------------- disks and crashes

    @_command("crash S", "stop S; it loses everything that is not on its disk")
    def _crash(self, server: str) -> None:
        del self.servers[self._running(server).id]

    @_command("restart S", "restart S from its disk")
    def _restart(self, server: str) -> list[str]:
        server_id = self._known(server)
        self.servers.pop(server_id, None)
        self._start(server_id)
        return self._describe(self.servers[server_id])[:1]

    @_command("hold S", "stall the disk of S, so that its writes wait for `flush S`")
    def _hold(self, server: str) -> None:
        self._running(server).holds_writes = True

    @_command("flush S", "complete the pending writes of S, and stop stalling its disk")
    def _flush(self, server: str) -> list[str]:
        running = self._running(server)
        running.holds_writes = False
        return self._show(running, lambda target: target.finish_write() if target.writing else [])

    @_command("snapshot S", "save a snapshot on S")
    def _snapshot(self, server: str) -> list[str]:
        running = self._running(server)
        if running.core.applied_index <= running.core.snapshot_index:
            raise LabError(
                f"the snapshot of {running.id} already has entry {running.core.applied_index}"
            )
        meta = running.save_snapshot()
        self.snapshots[meta.id] = tuple(running.state)
        return [f"{running.id} saved {meta.id} {describe_configuration(meta.configuration)}"]

    @_command("compact S N", "remove the entries up to N from the log of S")
    def _compact(self, server: str, index: str) -> list[str]:
        running, raft_index = self._running(server), read_number(index)
        if raft_index > running.core.snapshot_index:
            raise LabError(
                f"no snapshot of {running.id} has entry {raft_index}; "
                f"run `snapshot {running.id}` first"
            )
        running.compact(raft_index)
        return [f"{running.id} log begins at {running.core.log.first_index}"]

    # ----------------------------------------------------------------------------------- views

    @_command("status [S ...]", "show the full Raft state of these servers")
    def _status(self, *servers: str) -> list[str]:
        chosen = [self._running(server) for server in servers or map(str, sorted(self.servers))]
        return [line for server in chosen for line in self._describe(server)]

    @_command("log S", "show the entries of S")
    def _log(self, server: str) -> list[str]:
        log = self._running(server).core.log
        return [
            f"{server} after {log.base}: {describe_entries(log.slice(log.first_index, 1 << 62))}"
        ]

    @_command("clock", "show the cluster time of the last entry of each server")
    def _clock(self) -> list[str]:
        return [
            f"{server.id}: {server.core.log.last_time / 1e9:.1f} s at entry "
            f"{server.core.log.last_id}"
            for _, server in sorted(self.servers.items())
        ]

    @_command("expect S NAME=VALUE ...", "fail unless S has this role, term, leader or applied=a,b")
    def _expect(self, server: str, *words: str) -> None:
        running = self._running(server)
        found = {
            "role": running.core.role,
            "term": str(running.core.term),
            "leader": str(running.core.leader),
            "applied": ",".join(describe_data(e.data) for e in running.applied if e.kind == NORMAL),
        }
        for name, value in read_pairs(words, found).items():
            if found[name] != value:
                raise Unexpected(
                    f"{name} of server {running.id} is {found[name] or 'empty'}, not {value}"
                )

    # --------------------------------------------------------------------------------- helpers

    def _known(self, text: str) -> int:
        server_id = read_id(text)
        if server_id not in self.disks:
            known = ", ".join(map(str, sorted(self.disks)))
            raise LabError(f"no server {server_id}; the servers are {known}")
        return server_id

    def _running(self, text: str) -> LabServer:
        server_id = self._known(text)
        if server_id not in self.servers:
            raise LabError(f"server {server_id} is not running; run `restart {server_id}` first")
        return self.servers[server_id]

    def _start(self, server_id: int) -> None:
        self.starts += 1
        logger = logging.Logger(f"server {server_id}", logging.WARNING)
        logger.addHandler(_Collector(self.logged))
        server = LabServer(
            CoreConfig(server_id, **self.options),
            self.disks[server_id],
            self.starts,
            logger,
            self.snapshots.__getitem__,
            self.make_core,
            self.make_checks(),
        )
        self.servers[server_id] = server
        self.in_flight += server.run()

    def _take(self, sender: str, recipient: str) -> list[Envelope]:
        senders = self.disks if sender == "*" else [self._known(sender)]
        recipients = self.disks if recipient == "*" else [self._known(recipient)]
        taken: list[Envelope] = []
        left: list[Envelope] = []
        for envelope in self.in_flight:
            matches = envelope.sender in senders and envelope.recipient in recipients
            (taken if matches else left).append(envelope)
        self.in_flight = left
        return taken

    def _pass(self, envelope: Envelope, *, is_new: bool = True) -> list[str]:
        sender, recipient = envelope.sender, envelope.recipient
        server = self.servers.get(recipient)
        if server is None or self.parts.get(sender) != self.parts.get(recipient):
            return self._lose(envelope)
        if is_new:
            self.received.setdefault(recipient, deque(maxlen=_REPLAYED)).append(envelope)
        self.receiving = envelope
        lines = self._show(server, lambda running: running.step(envelope))
        self.receiving = None
        return lines + self._report(envelope, delivered=True)

    def _lose(self, envelope: Envelope) -> list[str]:
        lines = [f"lost {describe_envelope(envelope)}"] if self.shows_messages else []
        return lines + self._report(envelope, delivered=False)

    def _report(self, envelope: Envelope, *, delivered: bool) -> list[str]:
        """Report the outcome of a snapshot transfer to its sender, as the transport would."""
        sender, to = self.servers.get(envelope.sender), envelope.recipient
        if not isinstance(envelope.message, InstallSnapshot) or sender is None:
            return []
        return self._show(
            sender,
            lambda running: running.do(lambda core: core.report_snapshot(to, delivered=delivered)),
        )

    def _do(self, server: str, action: Callable[[Core], None]) -> list[str]:
        """Run an action on a server's core, turning a rejection into a line of output."""
        running = self._running(server)
        try:
            return self._show(running, lambda target: target.do(action))
        except (ProposalDropped, NotLeader) as error:
            return [f"{running.id} refuses: {error}"]

    def _show(self, server: LabServer, action: Callable[[LabServer], list[Envelope]]) -> list[str]:
        """Run an action on a server, and return lines that describe what changed."""
        before = None if self.is_silent else View(server)
        try:
            sent = action(server)
        except ProposalDropped, NotLeader:
            raise
        except (RaftError, AssertionError) as error:
            # Stop the server, as a real one would exit on these errors.
            del self.servers[server.id]
            self.failure = f"{server.id} stops: {error}"
            return [self.failure]
        self.in_flight += sent
        if before is None:
            return []
        lines = describe_changes(server, before)
        lines += self._compare(server, before.applied)
        lines += self.logged
        self.logged.clear()
        if self.shows_messages:
            lines += [describe_envelope(envelope) for envelope in sent]
        return lines

    def _compare(self, server: LabServer, count: int) -> list[str]:
        """Compare a server's newly applied entries with what the other servers have applied.

        `count` is how many entries the server had applied before. Only the first divergence is
        shown, because all later states differ too.
        """
        if self.differs:
            return []
        pairs = [
            (self.applied.setdefault(entry.index, (server.id, entry)), entry)
            for entry in server.applied[count:]
        ]
        different = [(other, seen, entry) for (other, seen), entry in pairs if seen != entry]
        if not different:
            return []
        self.differs = True
        others, seen, entries = zip(*different, strict=True)
        return [
            f"THE STATE MACHINES DIFFER: {others[0]} has applied {describe_entries([*seen])}, "
            f"and {server.id} {describe_entries([*entries])}"
        ]

    def _describe(self, server: LabServer) -> list[str]:
        status, log = server.core.status(), server.core.log
        lines = [
            f"{server.id} {status.role} term={status.term} vote={status.vote:x} "
            f"leader={status.leader:x} last={log.last_id} commit={status.commit_index} "
            f"applied={status.applied_index} {describe_configuration(server.core.configuration)}"
        ]
        for server_id, follower in status.followers.items():
            active = "" if follower.recent_active else " silent"
            lines.append(
                f"  {server_id:x} {follower.state.value} match={follower.match_index} "
                f"next={follower.next_index}{active}"
            )
        return lines
