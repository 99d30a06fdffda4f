"""The snapshots of the built-in objects keep their format, and are cheap."""

import asyncio
import json
from typing import Any

import pytest

from raft import Context
from raft.objects import Counter, Objects
from raft.storage.snapshots import SnapshotWriter
from raft.testing import Cluster
from tests.support.virtual_time import virtual

AWKWARD = ']], ["answer", "\n\u2028é'


def apply(objects: Objects, seconds: float, *command: object) -> Any:
    return objects.apply(json.dumps(command).encode(), Context(1, seconds))


def test_capture_has_one_chunk_for_each_object_and_result_as_of_its_call() -> None:
    objects = Objects()
    for number in range(600):
        apply(objects, number / 100, f"{AWKWARD}{number}", "setdefault", "d", "key", AWKWARD)
    apply(objects, 7, "a", "put", "q", "item")
    apply(objects, 7, "b", "add", "c", 1.5)
    expected = [
        json.dumps([kind, name, value]).encode()
        for kind, named in objects.state.items()
        for name, value in named.items()
    ]
    chunks = objects.capture()
    for number, command in enumerate([("set", "d", "key", "new"), ("take", "q"), ("add", "c", 1)]):
        apply(objects, 100, str(number), *command)
    assert list(chunks) == expected


def test_restored_results_expire_in_order() -> None:
    objects, restored = Objects(), Objects()
    for seconds in (0, 30):
        apply(objects, seconds, f"at {seconds}", "add", "c", 1)
    apply(restored, 0, "replaced", "add", "c", 1)
    restored.restore(objects.capture())
    assert apply(restored, 61, "at 61", "add", "c", 1) == 3
    assert list(restored.state["answer"]) == ["at 30", "at 61"]
    assert apply(restored, 62, "at 30", "add", "c", 1) == 2


@pytest.mark.parametrize("text", [' ["t", "add", "é", 2]\n', '["t", "add", "é", 2]'])
def test_any_json_is_a_command(text: str) -> None:
    assert Objects().apply(text.encode(), Context(1, 0)) == 2
    with pytest.raises(ValueError, match="Extra data"):
        Objects().apply(b'["t", "add", "c", 2] x', Context(1, 0))


@pytest.mark.slow
@virtual
async def test_small_chunks_share_a_trip_to_the_snapshot_thread(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    batches: list[int] = []
    write_all = SnapshotWriter.write_all

    def count(writer: SnapshotWriter, chunks: list[bytes]) -> None:
        batches.append(len(chunks))
        write_all(writer, chunks)

    monkeypatch.setattr(SnapshotWriter, "write_all", count)
    async with Cluster(Objects, 1) as cluster:
        counter = Counter(cluster.servers[1], "total")
        await asyncio.gather(*(counter.add(1) for _ in range(500)))
        await cluster.servers[1].save_snapshot()
        assert batches == [502]
        await cluster.stop(1)
        await cluster.start(1)
        assert len(cluster.applications[1].state["answer"]) == 500
