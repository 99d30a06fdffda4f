"""Which timeout applies to each phase of a request, in virtual time."""

import asyncio
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

from pyetcd.client.pool import Pool
from pyetcd.client.request import Answer, EndpointRequest
from pyetcd.client.transport import CONTINUE_SECONDS, Address, NoAnswer, NoSignOfLife
from tests.pyetcd.client.scripted import Scripted
from tests.pyetcd.client.v2.fake_cluster import now
from tests.support.virtual_time import virtual

URL = "http://127.0.0.1:1"
HEAD = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n"
EXPECT = {"Expect": "100-continue"}
ANSWER_SECONDS = 10


@pytest.fixture(autouse=True)
def loop_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pyetcd.base.system.real_time.monotonic", now)


class SlowStream(Scripted):
    """Takes `seconds` to receive each piece."""

    remaining: Callable[[], float | None]
    seconds = 0.0
    has_keepalive = False

    async def receive(self) -> bytes:
        async with asyncio.timeout(self.remaining()):
            await asyncio.sleep(self.seconds)
        return await super().receive()

    def keep_alive(self) -> None:
        self.has_keepalive = True


class SlowPool(Pool[SlowStream]):
    """Takes `opening` seconds to connect, and `receiving` seconds for each piece of a response."""

    def __init__(
        self, *pieces: bytes, opening: float = 0, receiving: float = 0, connect_seconds: float = 0
    ) -> None:
        super().__init__(connect_seconds, ANSWER_SECONDS)
        self.pieces, self.opening, self.receiving = pieces, opening, receiving
        self.streams: weakref.WeakSet[SlowStream] = weakref.WeakSet()

    async def open(self, address: Address, seconds: float | None) -> SlowStream:
        async with asyncio.timeout(seconds):
            await asyncio.sleep(self.opening)
        stream = SlowStream(self.pieces)
        stream.seconds = self.receiving
        self.streams.add(stream)
        return stream

    async def ask(self, headers: dict[str, str] | None = None, **options: Any) -> Answer:
        request = EndpointRequest("POST", "/", b"body", **options)
        return (await self.exchange(URL, f"{URL}/", request, headers or {}, None))[0]


@pytest.mark.parametrize(("connect_seconds", "expected"), [(3, 3), (0, ANSWER_SECONDS)])
@virtual
async def test_connection_timeout_defaults_to_the_request_timeout(connect_seconds, expected):
    pool, started_at = SlowPool(opening=99, connect_seconds=connect_seconds), now()
    pool.limit(60)
    with pytest.raises(NoAnswer, match="exceeded header timeout") as caught:
        await pool.ask()
    assert now() - started_at == pytest.approx(expected)
    assert (caught.value.attempt.unsent, caught.value.attempt.unreachable) == (True, False)
    assert not isinstance(caught.value, NoSignOfLife)


@virtual
async def test_timeout_restarts_whenever_the_server_makes_progress():
    pool = SlowPool(HEAD, b"o", b"k", opening=2, receiving=ANSWER_SECONDS - 1, connect_seconds=3)
    assert (await pool.ask()).body == b"ok"


@pytest.mark.parametrize(("timeout_seconds", "expected"), [(0.5, 0.5), (60, CONTINUE_SECONDS)])
@virtual
async def test_wait_for_100_continue_is_brief_and_within_the_timeout(timeout_seconds, expected):
    started_at = now()
    with pytest.raises(NoSignOfLife):
        await SlowPool(receiving=99).ask(EXPECT, timeout_seconds=timeout_seconds)
    assert now() - started_at == pytest.approx(expected)


@pytest.mark.parametrize("waits", [False, True])
@virtual
async def test_total_limit_also_applies_to_slow_responses_and_long_polls(waits):
    pool, started_at = SlowPool(HEAD[:9], HEAD[9:], b"ok", receiving=4), now()
    pool.limit(7)
    with pytest.raises(TimeoutError):
        await pool.ask(waits=waits)
    assert now() - started_at == pytest.approx(7)


@pytest.mark.parametrize(("seconds_left", "expected"), [(1 / 64, TimeoutError), (0.1, NoAnswer)])
@virtual
async def test_total_limit_has_passed_if_a_coarse_timer_fires_a_tick_early(seconds_left, expected):
    pool = SlowPool()
    pool.limit(7)
    await asyncio.sleep(7 - seconds_left)
    assert type(pool.failure(URL, TimeoutError(), unsent=False, is_silent=False)) is expected


@virtual
async def test_stream_relies_on_tcp_keepalive_instead_of_a_timeout():
    pool = SlowPool(HEAD, b"a\n")
    lines = (await pool.ask(streams=True)).lines
    (stream,) = pool.streams
    stream.seconds = 1000
    assert await lines.next() == b"a"
    assert stream.has_keepalive


@virtual
async def test_long_poll_relies_on_tcp_keepalive_instead_of_a_timeout():
    pool = SlowPool(HEAD, b"ok", receiving=1000)
    assert (await pool.ask(waits=True)).body == b"ok"
    assert [stream.has_keepalive for stream in pool.streams] == [True]


@pytest.mark.parametrize(
    "response", [b"not HTTP\r\n", b"HTTP/1.1 200 OK\r\n\r\nok"], ids=["failed", "closed"]
)
@virtual
async def test_pool_does_not_retain_closed_connections(response):
    pool = SlowPool(response)
    with suppress(NoAnswer):
        await pool.ask()
    assert not pool.streams


@virtual
async def test_response_gets_the_whole_timeout_after_100_continue():
    pool = SlowPool(b"HTTP/1.1 100 Continue\r\n\r\n", HEAD, b"ok", receiving=CONTINUE_SECONDS * 0.9)
    assert (await pool.ask(EXPECT)).body == b"ok"
