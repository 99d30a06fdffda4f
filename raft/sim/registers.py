"""The simulation's state machine: a set of integer registers.

Each request has a unique ID, and its result contains the register's previous value. The state
includes the IDs of all applied requests, so that duplicates are detected.
"""

import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple

import msgpack

from raft.codec import natural, pack, unpack
from raft.errors import CorruptRecord
from raft.interfaces import Rejected
from raft.membership import ConfigChange
from raft.sim.errors import Unsafe
from raft.types import NORMAL, Configuration, Entry, SnapshotMeta

PUT: Final = 1
SWAP: Final = 2  # compare and swap

_CHUNK_ITEMS: Final = 16


class RegisterWrite(NamedTuple):
    """A request that modifies one register."""

    request_id: int
    kind: int
    key: int
    value: int
    expected: int  # the value that a SWAP expects to replace
    filling: bytes = b""  # padding that makes the entry larger


class Answer(NamedTuple):
    """The result of a request."""

    # The register's value before the request, or 0 if the register had never been written.
    found: int
    raft_index: int


class Registers:
    """Implements `raft.interfaces.StateMachine`."""

    def __init__(
        self, answer: Callable[[int, Answer], None], rejected: Callable[[int], None]
    ) -> None:
        self.values: dict[int, int] = {}
        self.configuration = Configuration()
        self._answer = answer
        self._rejected = rejected
        # The IDs of all applied requests.
        self.seen: set[int] = set()

    def apply(self, entries: list[Entry]) -> None:
        for entry in entries:
            if entry.kind == NORMAL:
                self._apply(entry)

    def apply_config(self, entry: Entry, change: ConfigChange) -> bool:
        return True

    def configured(self, configuration: Configuration) -> None:
        self.configuration = configuration

    def capture(self) -> Iterator[bytes]:
        items = [*sorted(self.values.items()), *((0, seen) for seen in sorted(self.seen))]
        return (pack(items[at : at + _CHUNK_ITEMS]) for at in range(0, len(items), _CHUNK_ITEMS))

    def restore(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> None:
        values: dict[int, int] = {}
        seen: set[int] = set()
        for chunk in chunks:
            items = unpack(chunk)
            if type(items) is not tuple:
                raise CorruptRecord(f"snapshot {meta.id}", 0, "not an array")
            for key, value in items:
                if key:
                    values[natural(key)] = natural(value)
                else:
                    seen.add(natural(value))
        self.values, self.seen = values, seen

    def reject(self, rejected: Rejected) -> None:
        if rejected.kind == NORMAL:
            self._rejected(decode(rejected.data).request_id)

    def fingerprint(self) -> int:
        return zlib.crc32(repr((sorted(self.values.items()), len(self.seen))).encode())

    def _apply(self, entry: Entry) -> None:
        request = decode(entry.data)
        if request.request_id in self.seen:
            raise Unsafe(f"request {request.request_id} is applied again, at {entry.index}")
        self.seen.add(request.request_id)
        found = self.values.get(request.key, 0)
        if request.kind == PUT or found == request.expected:
            self.values[request.key] = request.value
        self._answer(request.request_id, Answer(found, entry.index))


def decode(data: bytes) -> RegisterWrite:
    row: tuple[int, int, int, int, int, bytes] = msgpack.unpackb(data, use_list=False)
    return RegisterWrite(*row)
