"""The callbacks that an HTTP/2 connection calls periodically for as long as it is open."""

from collections.abc import Callable
from typing import Final

# Each auth token needs only one name, and most connections use a single token.
MAX_NAMES: Final = 16


class Reminders:
    def __init__(self) -> None:
        # Each callback is passed its name.
        self.active: dict[str, Callable[[str], None]] = {}
        # The owners of the recent names, including the replaced ones, oldest first
        self._owners: dict[str, str] = {}
        self._interval = 0
        self._seconds = 0

    def add(self, name: str, owner: str, seconds: int, callback: Callable[[str], None]) -> None:
        """Add a callback. If its name is new, it replaces the other callbacks of its owner."""
        if name in self.active:
            return
        owners = self._owners
        if name not in owners:
            self.active = {key: kept for key, kept in self.active.items() if owners[key] != owner}
            if len(owners) >= MAX_NAMES:
                replaced = [key for key in owners if key not in self.active]
                oldest = (replaced or list(owners))[0]
                del owners[oldest]
                self.active.pop(oldest, None)
            owners[name] = owner
        self.active[name], self._interval = callback, seconds

    def count_second(self) -> None:
        """Advance the timer by one second, and call the callbacks when they are due."""
        self._seconds += 1
        if self.active and self._seconds >= self._interval:
            self._seconds = 0
            for name, callback in [*self.active.items()]:
                callback(name)
