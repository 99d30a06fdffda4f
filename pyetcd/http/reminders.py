"""The callbacks that an HTTP/2 connection calls periodically for as long as it is open."""

from collections import Counter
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

    def add(
        self,
        name: str,
        owner: str,
        seconds: int,
        callback: Callable[[str], None],
        *,
        replaces: bool,
    ) -> None:
        """Add a callback. With `replaces`, a new name cancels the other callbacks of its owner."""
        owners = self._owners
        if name not in owners:
            if replaces:
                self.active = {
                    key: kept for key, kept in self.active.items() if owners[key] != owner
                }
            if len(owners) >= MAX_NAMES:
                self._evict()
            owners[name] = owner
        self.active[name], self._interval = callback, seconds

    def _evict(self) -> None:
        """Forget the oldest replaced name, or else the oldest of the owner who has the most."""
        owners = self._owners
        counts = Counter(owners.values())
        replaced = [name for name in owners if name not in self.active]
        evicted = replaced[0] if replaced else max(owners, key=lambda name: counts[owners[name]])
        del owners[evicted]
        self.active.pop(evicted, None)

    def count_second(self) -> None:
        """Advance the timer by one second, and call the callbacks when they are due."""
        self._seconds += 1
        if self.active and self._seconds >= self._interval:
            self._seconds = 0
            for name, callback in [*self.active.items()]:
                callback(name)
