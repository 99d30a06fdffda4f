"""Young objects are collected as the log grows."""

import asyncio
import gc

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
