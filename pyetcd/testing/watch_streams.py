"""Records the keys watched on each stream, so that leaked watches can be found after a reset.

A reset removes all watches from the store, but leaves their streams open.

The watch that a `pyetcd.client` lock keeps on its own key is recorded separately. Tests should not
see it, because the program did not ask for it.
"""

from typing import Any

from pyetcd.testing.taps import tap_stream
from pyetcd.v3.transport.call import Call, Methods


class WatchStreams:
    """Tracks one member's watch streams. Must only be used on that member's event loop."""

    def __init__(self) -> None:
        self._keys: dict[Call, set[bytes]] = {}
        self._own_keys: dict[Call, bytes] = {}

    def wrap(self, methods: Methods) -> Methods:
        """Wrap a member's methods so that they record the keys watched on each stream."""
        return tap_stream(methods, "Watch.Watch", self._record)

    def keys(self) -> list[str]:
        """Return the keys that were ever watched on a stream that is still open."""
        self.forget_closed()
        return [key.decode(errors="replace") for keys in self._keys.values() for key in keys]

    def own_keys(self) -> list[str]:
        """Return the keys that their own holders are watching."""
        self.forget_closed()
        return [key.decode(errors="replace") for key in self._own_keys.values()]

    def forget_closed(self) -> None:
        self._own_keys = {call: key for call, key in self._own_keys.items() if not call.is_closed}
        self._keys = {call: keys for call, keys in self._keys.items() if not call.is_closed}

    def _record(self, request: Any, call: Call) -> None:
        if (watch := request.create_request) is None:
            return
        if watch.watch_id and _is_own_key_watch(watch.watch_id):
            self._own_keys[call] = watch.key
        else:
            self._keys.setdefault(call, set()).add(watch.key)


def _is_own_key_watch(watch_id: int) -> bool:
    # Imported lazily, because many tests never need the client.
    from pyetcd.client.v3.candidate import OWN_KEY_WATCH_ID

    return watch_id == OWN_KEY_WATCH_ID
