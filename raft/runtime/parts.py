"""Divides a large command into several entries of the log.

Heartbeats and other commands pass between the entries, so a large command does not hold them up.
The last part is proposed when all others are applied. So either the whole command is applied, or
nothing of it.
"""

from collections.abc import Iterable, Iterator
from typing import Final, cast

from raft.codec import pack, unpack
from raft.errors import ProposalDropped
from raft.types import Entry

# Each entry begins with a key of this size, which connects the result to the proposal.
KEY_BYTES: Final = 16
# The entry of a part has this before its key. All keys are random.
PART_KEY: Final = b"raft.Server:part"
# Begins the entry after which all servers need `Release.CURRENT`; earlier releases stop at it.
RELEASE_KEY: Final = b"raft.Server:rel3"
PART_BYTES: Final = 2 * 1024 * 1024
# The cluster time after which the parts of a crashed server are forgotten, in nanoseconds.
_PATIENCE: Final = 60_000_000_000


def divide(command: bytes, command_id: bytes) -> Iterator[tuple[bytes, bool]]:
    """Return the encoded parts of a command, and for each one whether it is the last."""
    count = -(-len(command) // PART_BYTES)
    for number in range(count):
        start = number * PART_BYTES
        part = (command_id, number, count, command[start : start + PART_BYTES])
        yield pack(part), number == count - 1


def find_key(data: bytes) -> bytes:
    """Return the key in the data of an entry."""
    if data.startswith((PART_KEY, RELEASE_KEY)):
        return data[len(PART_KEY) : len(PART_KEY) + KEY_BYTES]
    return data[:KEY_BYTES]


class Parts:
    """The parts of incomplete commands. They follow from the log, so all servers have the same."""

    def __init__(self) -> None:
        # For each command the time of its newest part, and its parts by number.
        self._commands: dict[bytes, tuple[int, dict[int, bytes]]] = {}

    def __bool__(self) -> bool:
        return bool(self._commands)

    def add(self, entry: Entry) -> bytes | None:
        """Return the whole command if the entry is its last part.

        Raises ProposalDropped if other parts were forgotten.
        """
        command_id, number, count, data = cast(
            "tuple[bytes, int, int, bytes]",
            unpack(memoryview(entry.data)[len(PART_KEY) + KEY_BYTES :]),
        )
        _, parts = self._commands.get(command_id, (0, {}))
        parts[number] = data
        if number < count - 1:
            self._commands[command_id] = (entry.time, parts)
            return None
        self._commands.pop(command_id, None)
        if len(parts) < count:
            raise ProposalDropped("the parts of this command arrived too slowly")
        return b"".join(parts[it] for it in range(count))

    def forget_before(self, time: int) -> None:
        """Forget the commands that are not complete long before this cluster time."""
        for command_id, (newest, _) in list(self._commands.items()):
            if newest < time - _PATIENCE:
                del self._commands[command_id]

    def capture(self) -> list[bytes]:
        """Return all parts for a snapshot, each one in a chunk."""
        return [
            pack((command_id, time, number, data))
            for command_id, (time, parts) in self._commands.items()
            for number, data in parts.items()
        ]

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace all parts by those of `capture`."""
        self._commands.clear()
        for chunk in chunks:
            command_id, time, number, data = cast("tuple[bytes, int, int, bytes]", unpack(chunk))
            self._commands.setdefault(command_id, (time, {}))[1][number] = data
