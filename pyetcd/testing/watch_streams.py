"""Records the keys watched on each stream, so that leaked watches can be found after a reset.

A reset removes all watches from the store, but leaves their streams open.
"""

from typing import Any

from pyetcd.testing.taps import tap_stream
from pyetcd.v3.transport.call import Call, Methods


class WatchStreams:
    """Tracks one member's watch streams. Must only be used on that member's event loop."""

    def __init__(self) -> None:
        self._keys: dict[Call, set[bytes]] = {}

    def wrap(self, methods: Methods) -> Methods:
        """Wrap a member's methods so that they record the keys watched on each stream."""
        return tap_stream(methods, "Watch.Watch", self._record)

    def keys(self) -> list[str]:
        """Return the keys that were ever watched on a stream that is still open."""
        self.forget_closed()
        return [key.decode(errors="replace") for keys in self._keys.values() for key in keys]

    def forget_closed(self) -> None:
        self._keys = {call: keys for call, keys in self._keys.items() if not call.is_closed}

    def _record(self, request: Any, call: Call) -> None:
        if request.create_request is not None:
            self._keys.setdefault(call, set()).add(request.create_request.key)
