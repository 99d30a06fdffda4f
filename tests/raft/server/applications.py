"""Small applications for tests of `raft.Server`."""

from collections.abc import Iterable, Iterator


class Counter:
    """Adds numbers."""

    def __init__(self) -> None:
        self.total = 0

    def apply(self, command: bytes) -> int:
        self.total += int(command)
        return self.total

    def capture(self) -> Iterable[bytes]:
        return [b"%d" % self.total]

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.total = int(b"".join(chunks))


class LazyCounter(Counter):
    """Reads its total only when a chunk is needed."""

    def capture(self) -> Iterator[bytes]:
        yield b"%d" % self.total
