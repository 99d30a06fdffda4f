"""An applier that gets its entries from the test."""

from typing import Any

import msgpack

from pyetcd.server.apply import Applier
from pyetcd.server.cluster.membership import Member, Membership
from pyetcd.server.commands import AddMember, Command, RemoveMember, Sync, config_change, encode
from pyetcd.server.requests.waiters import Done, Proposal, Result
from pyetcd.v2.state import V2State
from pyetcd.v2.store import Event, Store
from pyetcd.v2.users import V2Auth
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.machine.users import V3Auth
from raft import CONFIG, NORMAL, Configuration, Entry, Rejected, SnapshotMeta, encode_change

# 2016-01-26, in nanoseconds since the epoch.
NOW = 1_453_748_462_000_000_000
SECOND = 1_000_000_000
# Of all entries.
TERM = 3
FIRST = Member(0xA, "", ("http://a:2380",))
OTHER = Member(0xB, "", ("http://b:2380",))
META = SnapshotMeta(50, 4, Configuration(voters=(0xA,)))


def captured(auth: V2Auth | V3Auth) -> Any:
    """Return the values that a snapshot stores for these users and roles."""
    return msgpack.unpackb(b"".join(auth.capture()), unicode_errors="surrogateescape")


def waiter(done: Done) -> Proposal:
    """Return a waiter for the result of an entry that the test applies."""

    def on_bug(_: Done, bug: Exception) -> None:
        raise bug

    return Proposal(done, on_bug, 1, Sync(0), 0, NORMAL)


def change_auth(auth: V2Auth | V3Auth, command: Command, now: int = 0) -> Result:
    """Apply a command to users and roles without a member. Raises its refusal."""
    state: Any = V2State() if isinstance(auth, V2Auth) else V3State()
    state.auth = auth
    return state.commands[type(command)].apply(state, command, now, "")


class Notes:
    """An observer that records the events."""

    def __init__(self) -> None:
        self.told: list[tuple[object, ...]] = []

    def on_member_added(self, member: Member) -> None:
        self.told.append(("added", member.id))

    def on_member_removed(self, member_id: int) -> None:
        self.told.append(("removed", member_id))

    def on_member_updated(self, member: Member) -> None:
        self.told.append(("updated", member.id, member.peer_urls))

    def on_cluster_replaced(self) -> None:
        self.told.append(("replaced",))

    def on_configured(self, configuration: Configuration) -> None:
        self.told.append(("configured", configuration.voters))

    def on_term_began(self, term: int) -> None:
        self.told.append(("term", term))

    def on_applied(self) -> None:
        self.told.append(("applied",))

    def on_proposal_rejected(self, rejected: Rejected) -> None:
        self.told.append(("rejected", rejected))


class World:
    """The state of a cluster with one member."""

    def __init__(self, *other_states: V3State) -> None:
        self.notes = Notes()
        self.state = V2State()
        self.applier = Applier([self.state, *other_states], Membership(0xC), self.notes)
        self.entries: list[Entry] = []
        self.change(FIRST)
        self.base = self.store.index
        self.notes.told.clear()

    @property
    def store(self) -> Store:
        return self.state.store

    @property
    def index(self) -> int:
        """How much the store's index has increased since the beginning."""
        return self.store.index - self.base

    def wait(self, request_id: int) -> list[Result]:
        """Wait for a request; the list receives its result."""
        results: list[Result] = []
        self.applier.waiters[request_id] = waiter(results.append)
        return results

    def entry(self, kind: int, data: bytes, now: int = NOW) -> Entry:
        """Return the next entry of the log."""
        self.entries.append(Entry(len(self.entries) + 1, TERM, kind, data, now))
        return self.entries[-1]

    def run(self, command: Command, now: int = NOW) -> Result:
        """Apply a command as an entry of its own; return its result."""
        request_id = len(self.entries) + 100
        results = self.wait(request_id)
        data = encode(request_id, command, self.applier.auth_revision(command))
        self.applier.apply([self.entry(NORMAL, data, now)])
        (result,) = results
        return result

    def event(self, command: Command) -> Event:
        """Apply a command that must succeed."""
        result = self.run(command)
        assert isinstance(result, Event), result
        return result

    def change(self, added: Member | None, removed_id: int = 0) -> tuple[bool, Result]:
        """Add or remove a member; return whether the change is valid, and its result."""
        request_id = len(self.entries) + 100
        results = self.wait(request_id)
        command = (
            AddMember(added.id, added.name, added.peer_urls) if added else RemoveMember(removed_id)
        )
        change = config_change(request_id, command)
        valid = self.applier.apply_config(self.entry(CONFIG, encode_change(change)), change)
        (result,) = results
        return valid, result

    def snapshot(self) -> bytes:
        """Return the whole state, which must be equal on all members."""
        return b"".join(self.applier.capture())
