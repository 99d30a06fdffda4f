"""The order of events and errors that arrive together."""

import json
from typing import Any

import pytest

from pyetcd.client.lines import Lines
from pyetcd.client.v3.watch import Compacted, EventStream
from pyetcd.client.v3.wire import encoded


class OneAnswer:
    """Stands for the gateway to a server that sends all its messages at once."""

    def __init__(self, *messages: dict[str, Any]) -> None:
        self.data = b"".join(json.dumps({"result": it}).encode() + b"\n" for it in messages)

    async def open(self, *_: object) -> Lines:
        async def read() -> bytes:
            data, self.data = self.data, b""
            assert data, "asked for more than has arrived"
            return data

        return Lines(read, lambda: None, "")


def put(key: str, revision: int) -> dict[str, Any]:
    kv = {"key": encoded(key), "mod_revision": str(revision)}
    return {"header": {"revision": str(revision)}, "events": [{"kv": kv}]}


@pytest.mark.asyncio
async def test_all_events_that_have_arrived_come_before_the_error_behind_them() -> None:
    created = {"header": {"revision": "4"}, "created": True}
    canceled = {"header": {"revision": "9"}, "canceled": True, "compact_revision": "8"}
    gateway: Any = OneAnswer(created, put("a", 5), put("b", 6), canceled)
    async with EventStream(gateway, {}, 5) as stream:
        assert [event.kv.key for event in await stream.take()] == ["a", "b"]
        with pytest.raises(Compacted, match="before revision 8"):
            await stream.take()


@pytest.mark.asyncio
async def test_progress_never_overtakes_or_trails_events() -> None:
    created = {"header": {"revision": "4"}, "created": True}
    idle = [{"header": {"revision": revision}} for revision in ("5", "7")]
    gateway: Any = OneAnswer(created, idle[0], put("a", 6), idle[1], put("b", 8))
    async with EventStream(gateway, {}, 5) as stream:
        await stream.fill()
        assert [stream.pop_batch(progress=True).revision for _ in range(2)] == [6, 8]
        with pytest.raises(IndexError):
            stream.pop_batch(progress=True)


@pytest.mark.asyncio
async def test_progress_before_a_future_start_is_not_taken_for_lost_history() -> None:
    created = {"header": {"revision": "4"}, "created": True}
    # The second "created" stands for a reconnection.
    gateway: Any = OneAnswer(created, {"header": {"revision": "4"}}, created, put("a", 100))
    async with EventStream(gateway, {}, 100) as stream:
        batches = stream.batches(progress=True)
        assert [(await anext(batches)).revision for _ in range(2)] == [4, 100]
