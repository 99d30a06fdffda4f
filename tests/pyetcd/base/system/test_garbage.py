"""Young objects are collected as the log grows, and old ones when memory leaks."""

import asyncio
import gc
from types import SimpleNamespace

import pytest

from pyetcd.base.system import garbage


def test_collections_are_paced_by_log_entries_and_skip_old_objects(monkeypatch):
    step = garbage.ENTRIES_PER_COLLECTION
    index = 7
    indexes = iter([7, 6 + step, 7 + step, 7 + step, 7 + 2 * step, 7 + 9 * step])
    collections = []

    async def advance(seconds):
        nonlocal index
        if not (index := next(indexes, 0)):
            raise asyncio.CancelledError

    monkeypatch.setattr(gc, "collect", lambda generation: collections.append((index, generation)))
    monkeypatch.setattr(asyncio, "sleep", advance)
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(garbage.collect_while_writing(lambda: index))
    assert collections == [(7 + step, 0), (7 + 2 * step, 1), (7 + 9 * step, 0)]


class Process:
    """A model of a heap that reuses freed memory, but never returns it. Sizes are in MiB."""

    def __init__(self, monkeypatch):
        self.data = self.garbage = self.other = self.resident = 0
        self.objects = self.unfrozen = 0
        # How many objects each full collection has visited
        self.visits = []
        model = SimpleNamespace(
            isenabled=lambda: True,
            collect=self._collect,
            freeze=self._freeze,
            get_objects=lambda: range(self.unfrozen),
            get_count=lambda: (0,),
            get_stats=lambda: [{}, {"collections": self.objects // 40_000}],
            getallocatedblocks=lambda: 4 * self.objects,
        )
        monkeypatch.setattr(garbage, "gc", model)
        monkeypatch.setattr(garbage, "sys", model)
        monkeypatch.setattr(garbage, "anonymous_memory", lambda: self.resident << 20)
        monkeypatch.setattr(garbage, "release_free_memory", lambda: None)
        self._collector = garbage.FullCollector()
        self._collector.follow(lambda: self.data << 20)

    def grow(self, steps, *, data=0, leak=0, other=0):
        for _ in range(steps):
            self.data, self.other = self.data + data, self.other + other
            self.garbage += leak
            self.objects += 5000 * max(data, 0)
            self.unfrozen += 5000 * max(data, 0)
            self.resident = max(self.resident, self.data + self.garbage + self.other)
            self._collector.check()

    def _collect(self):
        self.visits.append(self.unfrozen)
        freed, self.garbage = 5000 * self.garbage, 0
        return freed

    def _freeze(self):
        self.other += self.garbage
        self.garbage = self.unfrozen = 0


def test_data_that_grows_and_shrinks_causes_no_full_collection(monkeypatch):
    process = Process(monkeypatch)
    process.grow(20, data=3, other=1)
    process.grow(20, data=-3)
    assert process.visits == []


def test_growth_that_is_not_garbage_is_rarely_collected(monkeypatch):
    process = Process(monkeypatch)
    process.grow(100, other=1)
    assert len(process.visits) == 3


@pytest.mark.parametrize("data", [0, 50, 2000])
def test_leak_is_collected_without_visiting_a_large_store(monkeypatch, data):
    process = Process(monkeypatch)
    process.grow(data // 2, data=2, other=1)
    process.grow(200, leak=1)
    resident = process.resident
    process.grow(1000, leak=1)
    assert process.resident == resident < 1.5 * data + 100
    assert max(process.visits) <= garbage.MAX_OBJECTS
    # The collections end with the leak, and resume with the next one.
    process.visits.clear()
    process.grow(1000)
    assert len(process.visits) <= 2
    process.grow(1000, leak=1)
    assert process.resident < resident + 5
