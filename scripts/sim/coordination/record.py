"""The committed history of the keys, including when each revision was made and by whom.

Every connection has a certificate whose common name identifies its client or its gRPC call. Members
normally log that name only if authentication is enabled; here they always do.
"""

import math
from collections import defaultdict
from dataclasses import dataclass
from typing import Any, Final

from pyetcd.protocol.messages.kv import Event, EventType, KeyValue
from pyetcd.protocol.messages.rpc import TxnRequest
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.v3.machine.commands import RevokeLease
from raft.sim import World
from scripts.sim.coordination.loop import now
from scripts.sim.member import SimulatedMember
from scripts.sim.records.v3 import V3History, kv_of

ADMIN: Final = "admin"
# The prefix of the keys that never get the same value twice
UNIQUE: Final = "unique/"
# The author of the revisions that no client made
EXPIRY: Final = "the expiry of its lease"
_REVOCATION: Final = "the revocation of its lease"


@dataclass(frozen=True, slots=True)
class Entry:
    """A committed attempt by a Lock or Campaign call to enter the queue with its lease's key."""

    call: str
    time: float
    # Whether the key already existed and was the oldest
    was_first: bool
    # Whether the call put the key, rather than only finding it
    has_put: bool


class Record(V3History):
    """The facts from which the checks judge what clients were told."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        # The time at which each revision was first applied
        self.times = {self.revision: 0.0}
        self.entries: defaultdict[bytes, list[Entry]] = defaultdict(list)
        # For each gRPC call, when its member could first have seen that the caller had left
        self.abandoned_at: dict[str, float] = {}
        # The clients and calls that a member has left in doubt about the outcome of a write
        self.in_doubt: set[str] = set()
        # The leases that the administrator has revoked
        self.evicted: set[int] = set()
        self._authors: dict[int, str] = {}
        # The revision that deleted each key, by the key and its create revision
        self._deletions: dict[tuple[bytes, int], int] = {}
        self._raft_index = 0

    @property
    def current(self) -> dict[bytes, KeyValue]:
        return self.contents[self.revision]

    def queue(self, name: bytes, revision: int = 0) -> list[KeyValue]:
        """Return the candidates for a lock, oldest first, now or at an earlier `revision`."""
        kvs = self.contents[revision or self.revision].values()
        candidates = [kv for kv in kvs if kv.key.startswith(name + b"/")]
        return sorted(candidates, key=lambda kv: kv.create_revision)

    def deleter(self, key: bytes, create_revision: int) -> str:
        """Return who deleted this incarnation of a key, or "" if it still exists."""
        revision = self._deletions.get((key, create_revision))
        return "" if revision is None else self._authors.get(revision, EXPIRY)

    def deleted_at(self, key: bytes, create_revision: int) -> float:
        return self.times[self._deletions[key, create_revision]]

    def is_forfeited(self, key: bytes, create_revision: int) -> bool:
        """Return whether a key was deleted with its lease, or by a request to delete it."""
        deleter = self.deleter(key, create_revision)
        if deleter.startswith("Lock.Unlock"):
            # A request that was abandoned before the key existed was not meant for this key.
            return self.abandoned_at.get(deleter, math.inf) >= self.times[create_revision]
        return deleter in (EXPIRY, _REVOCATION, ADMIN)

    def follow(self, member: SimulatedMember) -> None:
        """Make a new member name the author of each proposal, and report what it executes."""
        pending, state = member.server.pending, member.v3_state
        propose, execute = pending.propose, state.execute

        def propose_with_author(
            command: Any,
            done: Any,
            auth_revision: int,
            last_sweep: int = 0,
            client: Any = None,
            user: str = "",
            space: int = 0,
        ) -> None:
            author = getattr(client, "common_name", "")

            def note_result(result: object) -> None:
                if isinstance(result, EtcdError):
                    self.in_doubt.add(author)
                done(result)

            propose(command, note_result, auth_revision, last_sweep, client, author, space)

        def execute_and_note(command: Any, now: int, user: str = "") -> Any:
            before = state.store.revision
            result = execute(command, now, user)
            if member.applier.raft_index > self._raft_index:
                self._raft_index = member.applier.raft_index
                self._note_command(command, user, before, state.store.revision > before)
            return result

        vars(pending)["propose"] = propose_with_author
        vars(state)["execute"] = execute_and_note

    def _note_command(self, command: object, author: str, before: int, has_written: bool) -> None:
        """Record a command that was executed when the store was at revision `before`."""
        if has_written:
            is_revocation = isinstance(command, RevokeLease)
            self._authors[before + 1] = _REVOCATION if is_revocation else author or "the server"
        if isinstance(command, RevokeLease) and author == ADMIN:
            self.evicted.add(command[0])
        if isinstance(command, TxnRequest) and author.startswith(("Lock.", "Election.")):
            if (put := command.success[0].request_put) is not None:
                queue = self.queue(put.key.rpartition(b"/")[0], before)
                was_first = bool(queue) and queue[0].key == put.key
                entry = Entry(author, now(self._world), was_first, has_written)
                self.entries[put.key].append(entry)

    def _append(self, revision: int, changes: list[Event]) -> None:
        self.times[revision] = now(self._world)
        for event in changes:
            key = kv_of(event).key
            self._world.trace(f"revision {revision}: {EventType(event.type).name} {key.decode()}")
            if event.type == EventType.DELETE and key in self.current:
                self._deletions[key, self.current[key].create_revision] = revision
        super()._append(revision, changes)

    def _check_value(self, kv: KeyValue) -> None:
        """Check only unique values, because candidates and registrations repeat their puts."""
        if kv.key.startswith(UNIQUE.encode()):
            super()._check_value(kv)
