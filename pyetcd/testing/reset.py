"""A replicated command that empties every member's stores. Only test servers support it."""

import sys
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from pyetcd.base.scheduler import Steps, finish
from pyetcd.server.apply import ApiState
from pyetcd.server.commands import Command, declare
from pyetcd.server.declarations import NO_ALARM, CommandRow
from pyetcd.server.memory.readers import Pin
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.state import V3State


class Reset(NamedTuple):
    """The command that restores the state of a new cluster and cancels all watches."""

    # The number of hidden membership keys that a new cluster writes. Each advances the v2 index.
    hidden_keys: int


class Resetting:
    """The `ApiState` that executes `Reset`."""

    command_version: Final = 1
    revision: Final = 0
    auth_revision: Final = 0
    size: Final = 0
    history_size: Final = 0
    copied_size: Final = 0
    overcounted_size: Final = 0
    pinned_size: Final = 0

    def __init__(self, v2: V2State, v3: V3State) -> None:
        """Capture `v2` and `v3`, which must still be empty, as the state that `Reset` restores."""
        self.commands = _COMMANDS
        self._v2 = v2
        self._v3 = v3
        self._empty: list[tuple[ApiState, list[bytes]]] = [
            (state, list(state.capture())) for state in (v2, v3)
        ]

    @property
    def watched(self) -> list[str]:
        """The keys being watched, with one entry per watch."""
        paths = [watcher.path for watcher in self._v2.store.watchers]
        keys = [watcher.key.decode(errors="replace") for watcher in self._v3.store.watchers]
        return sorted(paths + keys)

    def execute(self, command: Command, now: int, user: str = "") -> None:
        assert isinstance(command, Reset)
        for polling in self._v2.store.watchers:
            polling.remove()
            polling.on_lost()
        for watcher in self._v3.store.watchers:
            self._v3.store.unwatch(watcher)
            # Make the watch look compacted, so that its client is told of the cancellation.
            watcher.next_revision = -sys.maxsize
            watcher.on_outdated()
        for state, chunks in self._empty:
            finish(state.restore_in_steps(iter(chunks)))()
            state.on_membership_changed(command.hidden_keys)

    def outcome(self, result: object) -> tuple[int, str]:
        return 0, ""

    def start_branch(self, revision: int, now: int, clock: int) -> None:
        pass

    def on_membership_changed(self, hidden_keys: int) -> None:
        pass

    def next_expiration(self) -> None:
        return None

    def expire(self, now: int, limit: int) -> None:
        pass

    def pin(self) -> Pin:
        return Pin(lambda _: None, 0)

    def capture(self) -> Iterator[bytes]:
        # Add nothing to snapshots, so that servers without `Reset` support can still read them.
        return iter(())

    def restore_in_steps(self, chunks: Iterator[bytes]) -> Steps[Callable[[], None]]:
        yield
        return lambda: None


_COMMANDS: Final = declare(CommandRow(1000, Reset, 1, Resetting.execute, None, None, NO_ALARM))
