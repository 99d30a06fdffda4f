"""Splits a large command into several log entries.

Heartbeats and other commands are interleaved with the parts, so a large command does not delay
them. The last part is proposed only after all others are applied, so the command is applied either
completely or not at all.
"""

from collections.abc import Iterable, Iterator
from typing import Final, cast

from raft.codec import pack, unpack
from raft.errors import ProposalDropped
from raft.types import Entry

# The size of the random key in each entry, which is used to match a result to its proposal.
KEY_BYTES: Final = 16
# Marks an entry that holds a part. Commands have random keys, so none is mistaken for a part.
PART_KEY: Final = b"raft.Server:part"
# Marks an entry that has no effect. Release 1.11 proposes one, and waits for it.
RELEASE_KEY: Final = b"raft.Server:rel3"
PART_BYTES: Final = 2 * 1024 * 1024
# How long the parts of an incomplete command are kept, in nanoseconds of cluster time. A server
# that crashes while proposing leaves such parts behind.
_PATIENCE: Final = 60_000_000_000


def divide(command: bytes, command_id: bytes) -> Iterator[tuple[bytes, bool]]:
    """Split a command into encoded parts, and yield (part, is_last) pairs."""
    count = -(-len(command) // PART_BYTES)
    for number in range(count):
        start = number * PART_BYTES
        part = (command_id, number, count, command[start : start + PART_BYTES])
        yield pack(part), number == count - 1


def find_key(data: bytes) -> bytes:
    if data.startswith(PART_KEY):
        return data[len(PART_KEY) : len(PART_KEY) + KEY_BYTES]
    return data[:KEY_BYTES]


class Parts:
    """Collects the parts of incomplete commands. Its contents are the same on all servers."""

    def __init__(self) -> None:
        # For each command, the time of its latest part, and its parts by number.
        self._commands: dict[bytes, tuple[int, dict[int, bytes]]] = {}

    def __bool__(self) -> bool:
        return bool(self._commands)

    def add(self, entry: Entry) -> bytes | None:
        """Store a part. Return the whole command if this is the last part, or None otherwise.

        Raises ProposalDropped if the earlier parts have expired.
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
        return b"".join(parts[position] for position in range(count))

    def forget_before(self, time: int) -> None:
        """Discard the incomplete commands that have expired by this cluster time."""
        for command_id, (newest, _) in list(self._commands.items()):
            if newest < time - _PATIENCE:
                del self._commands[command_id]

    def capture(self) -> list[bytes]:
        """Return all parts as snapshot chunks, one per part."""
        return [
            pack((command_id, time, number, data))
            for command_id, (time, parts) in self._commands.items()
            for number, data in parts.items()
        ]

    def restore(self, chunks: Iterable[bytes]) -> None:
        self._commands.clear()
        for chunk in chunks:
            command_id, time, number, data = cast("tuple[bytes, int, int, bytes]", unpack(chunk))
            self._commands.setdefault(command_id, (time, {}))[1][number] = data
