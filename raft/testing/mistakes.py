"""Exposes common application bugs that would stay hidden when all servers share one process.

It simulates two ways in which real servers differ: their clocks, and the iteration order of sets.
It also notices a `Frozen` that is not frozen, and commands that a restart applies twice.
"""

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Any, Final, TypeAlias

from raft.errors import CaptureFailed
from raft.server.application import Runner
from raft.types import Entry

_HOUR: Final = 3_600
_CLOCK: Final = time.time
# The largest number of items examined per container, so that tests with a large state stay fast.
_MOST_VALUES: Final = 64

# A captured state: the application's factory, and the chunks that `capture` returned.
State: TypeAlias = tuple[Callable[[], Any], list[bytes]]


class Disturbed(Runner[Any]):
    """Runs an application in a way that makes nondeterminism show up in its state."""

    def __init__(
        self,
        application: Any,
        server_id: int,
        make_application: Callable[[], Any],
        mistakes: list[str],
    ) -> None:
        """Wrap `application`. An error is added to `mistakes` if a command alters a snapshot."""
        super().__init__(application)
        self._mistakes = mistakes
        # The arguments of each call of `apply`
        self._applied: list[tuple[Entry, bytes, int]] = []
        self._server_id = server_id
        self._make_application = make_application
        # The application's state when the server started, and when it stopped
        self.first_state: list[bytes] | None = None
        self.last_state: list[bytes] | None = None
        # The runner of the same server before it was restarted
        self.predecessor: Disturbed | None = None

    def begin(self, directory: Path | None = None) -> None:
        """Claim the application, and check that it will not apply any command twice."""
        super().begin(directory)
        self.first_state = self.read_state()
        earlier, self.predecessor = self.predecessor, None
        if earlier is None or self.first_state is None:
            return
        if not (earlier.first_state != earlier.last_state == self.first_state):
            return
        # An application may keep its state if it skips the commands that it already has.
        for arguments in earlier._applied:
            with suppress(Exception):  # as in a server, where the command merely fails
                super().apply(*arguments)
        if self.read_state() != self.first_state:
            self.end()
            raise AssertionError(
                f"the application of server {self._server_id} does not start empty, but with the "
                "state from before the restart, so the log's commands would be applied twice. If it"
                " keeps its state in files, it must start with empty ones"
            )

    def record_last_state(self) -> None:
        """Remember the state, because the server is stopping."""
        self.last_state = self.read_state() if self._applied else self.first_state

    def apply(self, entry: Entry, command: bytes, version: int = 1) -> Any:
        """Apply a command, with a different clock and set ordering on each server."""
        _reorder_sets(getattr(self.application, "__dict__", {}).values(), 3**self._server_id)
        self._applied.append((entry, command, version))
        clock = time.time
        if clock is _CLOCK:  # Leave the clock alone if the test has patched it.
            time.time = lambda: _CLOCK() + self._server_id * _HOUR
        try:
            return super().apply(entry, command, version)
        finally:
            time.time = clock

    def capture(self) -> tuple[Iterator[bytes], bool]:
        """Capture the state, and check that later commands do not alter a `Frozen` snapshot."""
        chunks, can_change = super().capture()
        if can_change or not self.has_live_capture:
            return chunks, can_change
        right = list(chunks)  # Read these first, because only one capture may be alive.
        return self._compare(right, super().capture()[0]), can_change

    def read_state(self) -> list[bytes] | None:
        """Return the current state's chunks, or None if `capture` fails."""
        try:
            return list(super().capture()[0])
        except CaptureFailed:
            return None

    def _compare(self, right: list[bytes], chunks: Iterator[bytes]) -> Iterator[bytes]:
        seen = []
        for chunk in chunks:
            seen.append(chunk)
            yield chunk
        maker = self._make_application
        if find_difference({1: (maker, right), 2: (maker, seen)}):
            self._mistakes.append(
                "later commands have changed the chunks of a `Frozen`, so the snapshot is wrong. "
                "They must come from a copy, or from data that never changes"
            )


def _reorder_sets(values: Iterable[object], factor: int, depth: int = 2) -> None:
    for value in islice(values, _MOST_VALUES):
        if type(value) is set and len(value) <= _MOST_VALUES:
            # Change the set's order, which depends on its peak size, by growing and shrinking it.
            others = [object() for _ in range(len(value) * factor)]
            value.update(others)
            value.difference_update(others)
        elif depth and isinstance(value, dict | list):
            _reorder_sets(value.values() if isinstance(value, dict) else value, factor, depth - 1)


def find_difference(states: dict[int, State]) -> str:
    """Describe the first difference between the servers' states, or return "" if there is none.

    Equal states can produce different chunks, for example if they contain a set or a pickle, so
    this restores each state into a new application and compares the attributes they have in common.
    """
    (first_id, first), *others = states.items()
    for server_id, other in others:
        if b"".join(other[1]) == b"".join(first[1]):
            continue
        mine, same, theirs = _load(*first), _load(*first), _load(*other)
        # Skip attributes that differ even when the same state is restored twice, such as objects
        # without `__eq__`.
        names = [
            name for name in mine if name in theirs and mine[name] == same[name] != theirs[name]
        ]
        if names:
            return f"servers {first_id} and {server_id} have different {', '.join(names)}"
    return ""


def _load(make_application: Callable[[], Any], chunks: list[bytes]) -> dict[str, object]:
    application = make_application()
    application.restore(iter(chunks))
    return dict(getattr(application, "__dict__", {}))
