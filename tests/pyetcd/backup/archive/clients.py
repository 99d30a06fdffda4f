"""Clients that remember every revision and v2 index, and check that none gets a second meaning.

The rules come from the manual, not from the product's code. A new branch must stay above an earlier
one if the recovery can see any backup or disk of it. If the operator asks for the clock, or such
evidence shows an earlier jump, it must also exceed every branch that the clock has passed, which
with correct clocks means all of them. Otherwise, it must not jump.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import NamedTuple

from pyetcd.protocol.messages.rpc import PutRequest, RangeRequest
from pyetcd.protocol.v2_errors import EventIndexCleared
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v2 import commands as v2_commands
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.state import V3State
from scripts.sim.machine import Machine
from tests.pyetcd.backup.archive.machines import BackedUpSite, clock_of, content_of

REVISION, INDEX = "revision", "v2 index"
BILLION = 10**9
# Revisions this high are the result of a jump, and a clock that leads to LUA_LIMIT is ignored.
JUMPED, LUA_LIMIT = 10**12, 10**14


def revision_at(unix_seconds: float) -> float:
    """Return where the manual says that a branch starts."""
    return (unix_seconds - datetime(2025, 1, 1, tzinfo=UTC).timestamp()) * 100_000


def keys_of(v2: V2State, v3: V3State) -> list[str]:
    """Return the keys that `Clients` has written through either API, oldest first."""
    paths = [node.path for node in v2.store.nodes()] + [key.decode() for key in content_of(v3)]
    return sorted(path for path in paths if path.startswith("/key"))


def keys_on(machine: Machine) -> list[str]:
    return keys_of(*machine.server.applier.states)


class Write(NamedTuple):
    key: str
    # REVISION or INDEX, and its value. A lock's fencing token is the revision that created its key.
    kind: str
    number: int


@dataclass(eq=False)
class Branch:
    """What clients know about one cluster, from its start to its loss."""

    number: int
    # The slowest clock at its start, and the fastest one when it was last running
    began: float
    ended: float = 0
    # The earlier branches that it must stay above
    exceeds: list[Branch] = field(default_factory=list)
    # The inherited keys, followed by those in `writes`
    keys: list[str] = field(default_factory=list)
    writes: list[Write] = field(default_factory=list)
    # The highest revision or v2 index that any member has shown
    highest: int = 0

    def __str__(self) -> str:
        return f"branch {self.number}"


class Clients:
    def __init__(self, site: BackedUpSite, fail: Callable[[str], None]) -> None:
        self._site = site
        self._fail = fail
        self._written = 0
        self.branches = [Branch(0, min(map(clock_of, site.machines)))]
        # Whether the clocks had passed all earlier revisions when the current branch began
        self._is_on_time = True
        # The revision below which the current branch must stay
        self._limit: float = BILLION

    @property
    def branch(self) -> Branch:
        return self.branches[-1]

    def begin_branch(
        self, evidence: Collection[Branch], starting: list[Machine], *, asks_for_clock: bool
    ) -> None:
        """Expect a new branch on `starting`, whose recovery can see traces of `evidence`."""
        floors = [revision_at(clock_of(machine)) for machine in starting]
        floor = min((floor for floor in floors if 0 < floor < LUA_LIMIT), default=0)
        jumps = asks_for_clock or any(branch.highest >= JUMPED for branch in evidence)
        passed = [branch for branch in self.branches if jumps and branch.highest < floor]
        bound = max(branch.highest for branch in [*passed, *evidence])
        exceeds = [branch for branch in self.branches if branch.highest <= bound]
        self._is_on_time = passed == self.branches
        # A branch that is lost before it serves clients can still leave a backup, and a member that
        # is forced twice takes two steps.
        highest = max(branch.highest for branch in self.branches)
        self._limit = LUA_LIMIT if jumps else highest + 4 * BILLION
        now = min(map(clock_of, self._site.machines))
        self.branches.append(Branch(len(self.branches), now, exceeds=exceeds))

    async def write(self) -> None:
        """Create a key through each API."""
        for kind in (REVISION, INDEX):
            self._written += 1
            key = f"/key{self._written:05}"
            if kind == REVISION:
                await self._site.propose(PutRequest(key.encode()))
                (created,) = self._site.leader.state.store.range(RangeRequest(key.encode())).kvs
                number = created.create_revision
            else:
                event = await self._site.propose(v2_commands.Set(key, "", False, None, False))
                number = event.etcd_index
            self._check_write(Write(key, kind, number))
            self.branch.keys.append(key)
            self.branch.writes.append(Write(key, kind, number))
        self.read()

    def read(self) -> None:
        """Check what each member that serves clients would show them now."""
        branch = self.branch
        branch.ended = max(map(clock_of, self._site.machines))
        last_writes = [write for earlier in branch.exceeds for write in earlier.writes[-2:]]
        for machine in self._site.machines:
            if not machine.is_voter:
                continue
            v2, v3 = machine.server.applier.states
            shown = {REVISION: v3.store.revision, INDEX: v2.store.index}
            branch.highest = max(branch.highest, *shown.values())
            kept = set(keys_of(v2, v3))
            for write in last_writes:
                if shown[write.kind] < write.number:
                    self._fail(f"a member shows a lower {write.kind} than clients have seen")
                if write.key not in kept and not _refuses_to_resume(v2, v3, write):
                    self._fail(f"a watch resumes from a lost {write.kind} without an error")
        if branch.highest >= self._limit:
            self._fail(f"revision {branch.highest} is needlessly high")
        # Otherwise, a branch could excuse its successors from the rule by running ahead.
        if self._is_on_time and branch.highest > max(revision_at(branch.ended), 0) + 1000:
            self._fail(f"{branch} is ahead of the clock for no reason")

    def _check_write(self, new: Write) -> None:
        writes = [
            write for branch in [*self.branch.exceeds, self.branch] for write in branch.writes
        ]
        numbers = [write.number for write in writes if write.kind == new.kind]
        if new.number in numbers:
            self._fail(f"a {new.kind} is issued twice")
        elif new.number < max(numbers, default=0):
            self._fail(f"a fencing token ({new.kind}) goes backwards")


def _refuses_to_resume(v2: V2State, v3: V3State, seen: Write) -> bool:
    try:
        if seen.kind == REVISION:
            v3.store.range(RangeRequest(seen.key.encode(), revision=seen.number + 1))
        else:
            v2.store.watch(seen.key, lambda _: None, since_index=seen.number + 1).remove()
    except EventIndexCleared:
        return True
    except V3Error as error:
        return "compacted" in str(error)  # A watch would wait for a future revision.
    return False
