"""Limits the bandwidth of a `MemoryNetwork`."""

import asyncio

import pytest

from raft.testing.network import _End

_STEP_SECONDS = 0.05
_send = _End._send


class Bottleneck:
    """Shares its bandwidth equally among the connections that have data to send."""

    def __init__(self, bytes_per_second: float) -> None:
        self.bytes_per_second = bytes_per_second
        self._queues: dict[_End, bytearray] = {}
        self._ended: set[_End] = set()

    @property
    def queued_bytes(self) -> int:
        return sum(map(len, self._queues.values()))

    def add(self, end: _End, data: bytes) -> None:
        if not self._queues:
            asyncio.get_running_loop().call_later(_STEP_SECONDS, self._step)
        self._queues.setdefault(end, bytearray()).extend(data)
        if not data:
            self._ended.add(end)

    def _step(self) -> None:
        budget = int(self.bytes_per_second * _STEP_SECONDS)
        waiting = sorted(self._queues.items(), key=lambda item: len(item[1]))
        for served, (end, queue) in enumerate(waiting):
            if end.is_closing():
                del queue[16 * 1024 :]  # Only what the kernel has accepted is still sent.
            if size := min(len(queue), budget // (len(waiting) - served)):
                _send(end, bytes(queue[:size]))
                del queue[:size]
                budget -= size
            if not queue:
                del self._queues[end]
                if end in self._ended:
                    _send(end, b"")
        if self._queues:
            asyncio.get_running_loop().call_later(_STEP_SECONDS, self._step)


class Bottlenecks:
    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._by_direction: dict[tuple[int, int], Bottleneck] = {}

        def send(end: _End, data: bytes) -> None:
            if bottleneck := self._by_direction.get((end.source, end._target)):
                bottleneck.add(end, data)
            else:
                _send(end, data)

        monkeypatch.setattr(_End, "_send", send)

    def add(self, bytes_per_second: float, *directions: tuple[int, int]) -> Bottleneck:
        """Make these (source, target) directions share one bottleneck."""
        bottleneck = Bottleneck(bytes_per_second)
        self._by_direction |= dict.fromkeys(directions, bottleneck)
        return bottleneck
