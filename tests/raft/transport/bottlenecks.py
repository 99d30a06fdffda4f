"""Limits the bandwidth of every `MemoryNetwork` in a test."""

import pytest

from raft.testing.network import Bottleneck, MemoryNetwork


class Bottlenecks:
    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._by_direction: dict[tuple[int, int], Bottleneck] = {}
        monkeypatch.setattr(MemoryNetwork, "bottlenecks", self._by_direction)

    def add(self, bytes_per_second: float, *directions: tuple[int, int]) -> Bottleneck:
        """Make these (source, target) directions share one bottleneck."""
        bottleneck = Bottleneck(bytes_per_second)
        self._by_direction |= dict.fromkeys(directions, bottleneck)
        return bottleneck
