"""Checks that clients are never told that they hold a lock in conflicting ways."""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import Final

from raft.sim import Unsafe, World
from scripts.sim.coordination.record import Record

# The names that are used for locks, read-write locks and elections alike
NAMES: Final = ("red", "blue")
SEMAPHORE: Final = "pool"
SLOTS: Final = 2


class Mode(Enum):
    EXCLUSIVE = "exclusive"
    READ = "read"
    SLOT = "semaphore"


@dataclass(frozen=True, slots=True)
class Hold:
    """A client's belief that it holds a lock."""

    client: str
    mode: Mode
    key: bytes
    token: int
    # Returns whether the client still has this belief.
    is_believed: Callable[[], bool]

    @property
    def name(self) -> bytes:
        return self.key.rpartition(b"/")[0]


class Exclusion:
    """Checks mutual exclusion and the order of the fencing tokens."""

    def __init__(self, world: World, record: Record) -> None:
        self._world = world
        self._record = record
        self._holds: defaultdict[bytes, list[Hold]] = defaultdict(list)
        # The hold with the highest token so far, by name and mode
        self._newest: dict[tuple[bytes, Mode], Hold] = {}

    def add(self, hold: Hold) -> None:
        """Record that a client has been told that it holds a lock. Raises Unsafe."""
        self._world.trace(f"{hold.client} holds {hold.key.decode()} with token {hold.token}")
        self._world.count(f"{hold.mode.value} locks acquired")
        kv = self._record.contents.get(hold.token, {}).get(hold.key)
        if kv is None or kv.create_revision != hold.token:
            raise Unsafe(f"{self._describe(hold)} holds a lock, but no key has this token")
        holds = self._holds[hold.name]
        holds[:] = filter(self._is_in_force, [*holds, hold])
        if len(holds) > 1:
            self._world.count(f"{hold.mode.value} locks shared")
            self._check_sharing(holds)
        # A response may arrive long after the key was forfeited, and thus out of order.
        if hold in holds and hold.mode is not Mode.SLOT:
            self._check_token(hold)

    def check_kept(self, hold: Hold) -> None:
        """Raise Unsafe if a lock was free for the taking, although nobody happened to take it."""
        if self._is_in_force(hold) and self._record.deleter(hold.key, hold.token):
            raise Unsafe(f"{hold.name.decode()} was taken from {self._describe(hold)}")

    def _is_in_force(self, hold: Hold) -> bool:
        return hold.is_believed() and not self._record.is_forfeited(hold.key, hold.token)

    def _check_sharing(self, holds: list[Hold]) -> None:
        modes = {hold.mode for hold in holds}
        if modes != {Mode.READ} and (modes != {Mode.SLOT} or len(holds) > SLOTS):
            holders = " and ".join(map(self._describe, holds))
            raise Unsafe(f"{holds[0].name.decode()} has {len(holds)} holders: {holders}")

    def _check_token(self, hold: Hold) -> None:
        for mode in (Mode.EXCLUSIVE, Mode.READ):
            newest = self._newest.get((hold.name, mode), hold)
            if newest.token > hold.token and Mode.EXCLUSIVE in (mode, hold.mode):
                raise Unsafe(
                    f"tokens are out of order: {self._describe(hold)} follows"
                    f" {self._describe(newest)}"
                )
            if mode is hold.mode and newest.token <= hold.token:
                self._newest[hold.name, mode] = hold

    def _describe(self, hold: Hold) -> str:
        deleter = self._record.deleter(hold.key, hold.token)
        fate = deleter and f", key deleted by {deleter}"
        return f"{hold.client} ({hold.mode.value}, token {hold.token}{fate})"
