"""Adapts a core written by a reader of the tutorial to the interface of `raft.Core`.

The adapter also reports interface mistakes, such as a missing attribute or a wrong return type.
"""

import logging
import random
from collections.abc import Callable
from dataclasses import fields, is_dataclass
from typing import Any, Final, NoReturn

from raft.consensus.config import CoreConfig
from raft.consensus.state import Status
from raft.errors import ProposalDropped
from raft.interfaces import Ready, Recovered, Write
from raft.lab.exercise.mistakes import Mistake
from raft.membership import ConfigChange, apply_change, decode_change
from raft.messages import (
    Append,
    AppendReject,
    AppendResponse,
    CommitTo,
    Envelope,
    Heartbeat,
    InstallSnapshot,
    Vote,
)
from raft.sim.describe import describe_entries
from raft.types import CONFIG, NO_ENTRY, Configuration, Entry, EntryID, SnapshotMeta

# How many times in a row a core may return work without new input before it is considered stuck.
_MAX_READY: Final = 100
# How many times a leader may resend a rejected `Append`. Some resends are legitimate, because the
# rejection may have been delayed.
_MAX_REPEATS: Final = 5
_ROLES: Final = ("follower", "candidate", "leader")


def find_voters(recovered: Recovered) -> tuple[int, ...]:
    """Return the cluster's voters, as listed in the snapshot or the first entry."""
    if recovered.snapshot is not None:
        return recovered.snapshot.configuration.voters
    changes = [decode_change(entry.data) for entry in recovered.entries if entry.kind == CONFIG]
    return apply_change(Configuration(), changes[0]).voters if changes else ()


def _refuse(what: str) -> Callable[..., NoReturn]:
    """Return a method that rejects a feature which the exercise does not cover."""

    def refuse(*_: object) -> NoReturn:
        raise ProposalDropped(f"the exercise has no {what}")

    return refuse


def _number(name: str) -> Any:

    def read(adapter: Adapter) -> int:
        value = adapter.get(name)
        if not isinstance(value, int):
            raise Mistake(f"{name} is {value!r}, not a number")
        return value

    return property(read)


class LogView:
    """A view of the reader's log, with the interface of `raft.consensus.log.Log`."""

    def __init__(self, core: Adapter) -> None:
        self._core = core

    @property
    def entries(self) -> list[Entry]:
        """The entries after the snapshot."""
        log = self._core.get("log")
        if not isinstance(log, list) or (log and not isinstance(log[-1], Entry)):
            raise Mistake(f"log is {log!r}, not a list of Entry")
        return log

    @property
    def commit_index(self) -> int:
        commit_index: int = self._core.commit_index
        return commit_index

    @property
    def base(self) -> EntryID:
        """The ID of the last entry that the snapshot covers."""
        snapshot = self._core.snapshot
        return snapshot.id if snapshot else NO_ENTRY

    @property
    def first_index(self) -> int:
        return self.base.index + 1

    @property
    def last_id(self) -> EntryID:
        entries = self.entries
        return EntryID(entries[-1].index, entries[-1].term) if entries else self.base

    def slice(self, first_index: int, _max_bytes: int) -> list[Entry]:
        if first_index == self.first_index:
            return self.entries
        return [entry for entry in self.entries if entry.index >= first_index]


class Adapter:
    """Wraps the reader's core so that it can stand in for a `raft.Core`."""

    def __init__(
        self,
        make_core: Callable[..., Any],
        config: CoreConfig,
        recovered: Recovered,
        rng: random.Random,
        clock: Callable[[], int],
        logger: logging.Logger,
        *,
        checks_logs: bool = True,
    ) -> None:
        self._checks_logs = checks_logs
        self.server_id = config.server_id
        self.configuration = Configuration(find_voters(recovered))
        self.applied_index = recovered.snapshot.index if recovered.snapshot else 0
        self.log = LogView(self)
        self._config = config
        self._ready_calls = 0
        self._writing = False
        # Committed entries that are held back until the state machine has restored a snapshot.
        self._waiting: list[Entry] = []
        # The most recently written snapshot, which the state machine must restore.
        self._written_snapshot: SnapshotMeta | None = None
        # For each follower, the `prev` index that it last rejected, and a count of rejections and
        # resends. A rejection makes the count odd, and resending the same Append makes it even, so
        # at most one resend is counted per rejection.
        self._rejected: dict[int, tuple[int, int]] = {}
        # The highest index that each follower has acknowledged.
        self._acknowledged: dict[int, int] = {}
        self._core = _guard(make_core, config, recovered, rng, clock, logger)

    def get(self, name: str) -> Any:
        try:
            return getattr(self._core, name)
        except AttributeError:
            raise Mistake(f"your Core has no attribute {name!r}") from None

    term = _number("term")
    vote = _number("vote")
    leader = _number("leader")
    commit_index = _number("commit_index")

    @property
    def role(self) -> str:
        role: str = self.get("role")
        if role not in _ROLES:
            raise Mistake(f"role is {role!r}, not one of {', '.join(_ROLES)}")
        return role

    @property
    def snapshot(self) -> SnapshotMeta | None:
        snapshot: SnapshotMeta | None = self.get("snapshot")
        return snapshot

    # -------------------------------------------------------------------------- read-only state

    @property
    def snapshot_index(self) -> int:
        return self.log.base.index

    def status(self) -> Status:
        log = self.log
        return Status(
            self.server_id,
            self.term,
            self.vote,
            self.role,
            self.leader,
            log.last_id.index,
            log.commit_index,
            self.applied_index,
            transferee=0,
        )

    # ----------------------------------------------------------------------------------- inputs

    def tick(self) -> None:
        self._call("tick")

    def campaign(self) -> None:
        """Tick until the server starts an election."""
        if self.role == "leader":
            return
        before = self.term
        for _ in range(2 * self._config.election_ticks):
            self.tick()
            if self.term != before:
                return
        raise Mistake(
            f"server {self.server_id} has heard from no leader for two election timeouts, and has "
            "not started an election",
            rule="A server that hears from no leader starts an election in the next term.",
        )

    def step(self, envelope: Envelope) -> None:
        before, state = self.term, self._state()
        may_vote = self._may_vote(envelope)
        self._note_answer(envelope)
        self._call("step", envelope)
        vote = self.vote
        if self.term > before and self.role != "follower":
            raise Mistake(
                f"server {self.server_id} is a {self.role} of term {self.term} after a message of "
                "that term",
                rule="A server that sees a higher term becomes a follower.",
            )
        if self.term > before and vote not in (0, envelope.sender):
            raise Mistake(
                f"server {self.server_id} enters term {self.term} with its vote for {vote}",
                rule="A server that enters a new term has not voted in it yet.",
            )
        if envelope.term < before and self._state() != state:
            raise Mistake(
                f"server {self.server_id} of term {before} changes its state after a message of "
                f"term {envelope.term}",
                rule="A server ignores messages of earlier terms.",
            )
        if envelope.term > max(before, self.term):
            raise Mistake.of_bug(
                "ignore_higher_terms_in_responses",
                f"server {self.server_id} stays in term {self.term} after a message of term "
                f"{envelope.term}",
            )
        if isinstance(envelope.message, Append | CommitTo | Heartbeat | InstallSnapshot):
            if envelope.term == self.term and self.role != "follower":
                raise Mistake.of_bug(
                    "ignore_the_leader_as_candidate",
                    f"server {self.server_id} is a {self.role} of term {self.term} after a message "
                    f"of its leader {envelope.sender}",
                )
        if may_vote and vote != envelope.sender:
            raise Mistake(
                f"server {self.server_id}, whose log ends with {self.log.last_id}, refuses the "
                f"vote that server {envelope.sender} asks for in term {envelope.term}",
                rule="A server that has not voted in a term grants its vote to a candidate whose "
                "log is at least as up to date: it ends with a later term, or with the same term "
                "and is at least as long.",
            )
        if self._checks_logs and isinstance(envelope.message, Append):
            if envelope.term == self.term:
                self._check_appended(envelope.message)

    def _may_vote(self, envelope: Envelope) -> bool:
        """Return whether a message is a vote request that must be granted."""
        message = envelope.message
        if not isinstance(message, Vote) or (envelope.term, 0) < (self.term, self.vote):
            return False
        # A server that already follows this term's leader has no reason to vote.
        if envelope.term == self.term and self.leader:
            return False
        last = self.log.last_id
        return (message.last_term, message.last_index) >= (last.term, last.index)

    def _state(self) -> tuple[object, ...]:
        """Return the state that a message from an earlier term must not change."""
        last = self.log.last_id if self._checks_logs else None
        return self.term, self.vote, self.role, self.leader, self.log.commit_index, last

    def _note_answer(self, envelope: Envelope) -> None:
        """Record what a follower has rejected or acknowledged in this term."""
        if envelope.term != self.term or self.role != "leader":
            self._rejected.clear()
            self._acknowledged.clear()
            return
        sender, message = envelope.sender, envelope.message
        if isinstance(message, AppendReject):
            if message.rejected_index <= self._acknowledged.get(sender, 0):
                return  # the response is stale, or the follower has lost an entry
            _, turns = self._rejected.get(sender, (0, 0))
            self._rejected[sender] = message.rejected_index, turns | 1
        elif isinstance(message, AppendResponse):
            self._rejected.pop(sender, None)
            known = self._acknowledged.get(sender, 0)
            self._acknowledged[sender] = max(known, message.match_index)

    def _check_content(self, envelope: Envelope) -> None:
        """Check that a message has all its fields and that a `Vote` has the right last entry."""
        message = envelope.message
        if not _is_complete(message):
            raise Mistake(f"server {self.server_id} sends {message!r}, not a complete message")
        if isinstance(message, Vote) and (self.role, self.term) == ("candidate", envelope.term):
            if (message.last_index, message.last_term) != self.log.last_id:
                raise Mistake(
                    f"server {self.server_id} asks for votes with the entry {message.last_index}@"
                    f"{message.last_term}, but its log ends with {self.log.last_id}",
                    rule="A candidate sends the index and the term of its last entry.",
                )

    def _check_repeats(self, envelope: Envelope) -> None:
        """Check that a leader tries earlier entries after a rejection."""
        recipient, message = envelope.recipient, envelope.message
        if recipient not in self._rejected:
            return
        rejected_index, turns = self._rejected[recipient]
        if not isinstance(message, Append) or message.prev_index < rejected_index:
            del self._rejected[recipient]
        elif turns > 2 * _MAX_REPEATS:
            raise Mistake.of_bug(
                "ignore_rejected_appends",
                f"server {recipient} has rejected the Append after entry {rejected_index}, and "
                f"leader {self.server_id} sends it the entries after {message.prev_index} again "
                "and again, not earlier ones",
            )
        else:
            self._rejected[recipient] = rejected_index, turns + turns % 2

    def _check_appended(self, message: Append) -> None:
        """Check that a follower keeps no entries that conflict with the leader's."""
        own = {entry.index: entry for entry in self.log.entries}
        before = own.get(message.prev_index)
        if before is None or before.term != message.prev_term:
            return
        for entry in message.entries:
            kept = own.get(entry.index, entry)
            if kept.term != entry.term:
                raise Mistake(
                    f"server {self.server_id} keeps {describe_entries([kept])}, but the leader has "
                    f"sent {describe_entries([entry])}",
                    rule="A follower removes an entry that differs from the leader's, and all "
                    "entries after it.",
                )

    def propose(self, data: bytes) -> None:
        if self.role != "leader":
            raise ProposalDropped("not the leader")
        self._call("propose", data)

    propose_config = _refuse("membership changes")
    read_index = _refuse("reads")
    transfer_leadership = _refuse("leadership transfers")

    def report_unreachable(self, _server_id: int) -> None:
        """Do nothing, because the exercise does not use reports of unreachable servers."""

    def report_snapshot(self, _server_id: int, *, delivered: bool) -> None:
        """Do nothing, because the exercise does not use snapshot delivery reports."""

    # ------------------------------------------------------------------------------- the driver

    def has_ready(self) -> bool:
        is_ready = bool(self._call("has_ready"))
        if not is_ready:
            self._ready_calls = 0
        return is_ready

    def ready(self) -> Ready:
        self._ready_calls += 1
        ready = self._call("ready")
        if self._ready_calls > _MAX_READY:
            if ready == Ready([], [], []):
                raise Mistake("has_ready() is still true when ready() has no more work")
            raise Mistake(f"ready() keeps returning new work. The last result was {ready!r}")
        if not isinstance(ready, Ready):
            raise Mistake(f"ready() returned {ready!r}, not a Ready")
        envelopes: list[object] = [*ready.messages, *(ready.write.messages if ready.write else [])]
        for envelope in envelopes:
            if not isinstance(envelope, Envelope) or envelope.sender != self.server_id:
                raise Mistake(
                    f"server {self.server_id} sends {envelope!r}, not an Envelope of its own"
                )
            if envelope.recipient == self.server_id:
                raise Mistake(f"server {self.server_id} sends a message to itself: {envelope}")
            self._check_content(envelope)
            self._check_repeats(envelope)
        if ready.write is not None:
            if self._writing:
                raise Mistake(
                    f"ready() of server {self.server_id} returns a Write, but written() was not "
                    "called for the one before",
                    rule="Only one Write is in flight: `ready` returns the next one after "
                    "`written`.",
                )
            self._writing = True
            indexes = [entry.index for entry in ready.write.entries]
            if indexes != list(range(indexes[0], indexes[0] + len(indexes)) if indexes else []):
                raise Mistake(
                    f"server {self.server_id} writes {describe_entries(ready.write.entries)}",
                    rule="The entries of a Write have consecutive indexes.",
                )
        if ready.restore is not None and ready.restore != self._written_snapshot:
            raise Mistake(
                f"ready() of server {self.server_id} returns restore={ready.restore}, which was in "
                "no Write yet",
                rule="A server restores a snapshot only when it is written.",
            )
        restored = ready.restore.index if ready.restore else self.applied_index
        committed = [entry for entry in self._waiting if entry.index > restored] + ready.committed
        must_wait = restored < self.snapshot_index
        ready.committed, self._waiting = ([], committed) if must_wait else (committed, [])
        return ready

    def written(self, write: Write) -> None:
        self._writing = False
        self._written_snapshot = write.snapshot or self._written_snapshot
        self._call("written", write)

    def applied(self, raft_index: int) -> None:
        self.applied_index = raft_index
        self._call("applied", raft_index)

    def apply_config(self, _entry: Entry, _change: ConfigChange | None) -> Configuration:
        """Return the configuration, which never changes in the exercise."""
        return self.configuration

    def make_snapshot_meta(self) -> SnapshotMeta:
        index = self.applied_index
        term = next(entry.term for entry in self.log.entries if entry.index == index)
        return SnapshotMeta(index, term, self.configuration)

    def snapshot_saved(self, meta: SnapshotMeta) -> None:
        self._call("snapshot_saved", meta)

    def compact(self, _raft_index: int) -> None:
        """Do nothing, because in the exercise `snapshot_saved` compacts the log."""

    def _call(self, name: str, *arguments: object) -> Any:
        return _guard(self.get(name), *arguments)


def _is_complete(message: object) -> bool:
    return is_dataclass(message) and all(
        getattr(message, field.name) is not None for field in fields(message)
    )


def _guard(function: Callable[..., Any], *arguments: object) -> Any:
    """Call the reader's code, converting its exceptions to `Mistake`."""
    try:
        return function(*arguments)
    except ProposalDropped:
        raise
    except Exception as error:
        raise Mistake.of_exception(error) from error
