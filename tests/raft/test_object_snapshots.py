"""The snapshots of the built-in objects keep their format, and are cheap."""

import asyncio
import json
from typing import Any

import pytest

from raft import Context, Frozen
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


def test_capture_of_a_subclass_is_not_frozen() -> None:
    class Lists(Objects):
        """Might append to lists in the dictionaries, which a shallow copy shares."""

    assert isinstance(Objects().capture(), Frozen)
    assert not isinstance(Lists().capture(), Frozen)


def test_digest_covers_each_kind_as_of_its_call_and_keeps_its_format() -> None:
    objects = Objects()
    commands = [("add", "c", 1), ("set", "d", "k", "v"), ("put", "q", "i"), ("lock", "l", "o", 9)]
    for number, command in enumerate(commands):
        apply(objects, 0, str(number), *command)
    chunks = objects._raft_digest()
    for number, command in enumerate([("add", "c", 1), ("pop", "d", "k"), ("take", "q")]):
        apply(objects, 1, f"later {number}", *command)
    assert list(chunks) == [
        b"4",
        b'["counter", "c", 1]',
        b'["dict", "d", {"k": "v"}]',
        b'["queue", "q", ["i"]]',
        b'["lock", "l", ["o", 1, 9]]',
    ]


@pytest.mark.slow
@virtual
async def test_comparison_of_many_objects_does_not_block_the_event_loop(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # For each encoded object, how many had been encoded when the loop next ran another callback
    encoded: list[object] = []
    counts: list[int] = []
    dumps = json.dumps

    def encode(row: object) -> str:
        encoded.append(row)
        asyncio.get_running_loop().call_soon(lambda: counts.append(len(encoded)))
        return dumps(row)

    async with Cluster(Objects, 1) as cluster:
        await asyncio.sleep(3)
        cluster.applications[1].state["counter"] = {str(number): 1 for number in range(3_000)}
        with monkeypatch.context() as patch:
            patch.setattr(json, "dumps", encode)
            cluster.servers[1]._find_run()._states.ask()
            await asyncio.sleep(1)
    assert counts[0] <= 1_000
    assert counts[-1] == 3_000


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
