"""Records the keys of open watch streams. A reset cancels watches but leaves their streams open."""

from typing import Any

from pyetcd.testing.taps import tap_stream
from pyetcd.v3.transport.call import Call, Methods


class WatchStreams:
    """The watch streams of one member. Use it only on that member's event loop."""

    def __init__(self) -> None:
        self._keys: dict[Call, set[bytes]] = {}

    def wrap(self, methods: Methods) -> Methods:
        """Return the methods of the member, wrapped so that they record the streams."""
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
