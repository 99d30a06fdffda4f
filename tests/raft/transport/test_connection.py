"""`dial` ends in an accepted connection or one error that names the cause."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from raft.errors import PeerRejected
from raft.transport.connection import Connection, dial
from raft.transport.handshake import MAGIC
from raft.transport.network import Tcp
from raft.transport.stream import PeerStream
from tests.raft.transport.conftest import Run
from tests.raft.transport.members import answer, frame, hello, read_hello, stranger
from tests.support.polling import time_limit, until


@asynccontextmanager
async def answering(*pieces: bytes, end: bool = True) -> AsyncIterator[str]:
    """A server that answers each greeting with `pieces`, then closes or waits; yields its URL."""

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await read_hello(reader)
        for piece in pieces:
            writer.write(piece)
            await writer.drain()
            await asyncio.sleep(0)
        if end:
            writer.close()
            await writer.wait_closed()
        else:
            await asyncio.Event().wait()

    async with stranger(handle) as url:
        yield url


async def call(url: str) -> Connection:
    async with time_limit():
        return await dial(url, hello(), tls=None, network=Tcp())


@pytest.mark.parametrize(
    ("pieces", "error", "text"),
    [
        ([], OSError, "^http://127.0.0.1:[0-9]+: closed by peer$"),
        ([MAGIC[:4]], OSError, "closed by peer"),
        ([answer()[:-1]], OSError, "closed by peer"),
        ([MAGIC + b"\xff" * 4], OSError, "frame of 4294967295 bytes"),
        ([MAGIC, frame(b"?")], OSError, "malformed response"),
        ([b"HTTP/1.1 400 Bad Request\r\n\r\n"], PeerRejected, "is it the URL of a raft.Server"),
    ],
)
def test_dial_without_a_valid_response_raises(
    run: Run, pieces: list[bytes], error: type, text: str
) -> None:
    async def scenario() -> None:
        async with answering(*pieces) as url:
            with pytest.raises(error, match=text):
                await call(url)

    run(scenario())


def test_dial_to_a_closed_port_names_address_and_cause(run: Run) -> None:
    """The text is the same under both event loops."""

    async def scenario() -> None:
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            port = closed.getsockname()[1]
            with pytest.raises(OSError) as failed:
                await call(f"http://127.0.0.1:{port}")
            assert str(failed.value) == f"dial tcp 127.0.0.1:{port}: connection refused"

    run(scenario())


@pytest.mark.parametrize(
    "url",
    [
        "nonsense",
        "https://127.0.0.1:1",
        "http://127.0.0.1",
        "http://[::1:1",
        "http://a..b:1",
        f"http://{'a' * 64}:1",
        "http://\udc80:1",
        "http://a\0b:1",
        "http://[::1%\u00fc]:1",
    ],
)
def test_dial_of_an_unusable_url_raises_oserror(run: Run, url: str) -> None:
    """The peer counts as unreachable, as if its server were down."""

    async def scenario() -> None:
        with pytest.raises(OSError):
            await call(url)

    run(scenario())


def test_connection_lost_before_give_to_reports_a_lost_stream(run: Run) -> None:
    async def scenario() -> None:
        async with answering(answer()) as url:
            connection = await call(url)
            await until(lambda: connection._end)
            lost: list[str] = []
            stream = PeerStream(
                on_frames=lambda *_: None,
                on_lost=lambda _, reason: lost.append(reason),
                max_frame_bytes=100,
                max_silent_ticks=1,
                streams=set(),
            )
            connection.give_to(stream)
            assert lost == ["closed by peer"]
            assert stream.lost.done()

    run(scenario())


def test_dial_turns_nagles_algorithm_off(run: Run) -> None:
    """Otherwise a heartbeat would wait for the acknowledgement of the one before it."""

    async def scenario() -> None:
        async with answering(answer(), end=False) as url:
            connection = await call(url)
            sock = connection._transport.get_extra_info("socket")
            assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
            connection.close()

    run(scenario())


def test_drain_waits_for_a_slow_reader_and_finishes_on_its_response(run: Run) -> None:
    accepted, go_on = asyncio.Event(), asyncio.Event()

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await read_hello(reader)
        writer.write(answer())
        accepted.set()
        await go_on.wait()
        writer.write(b"enough")
        await asyncio.Event().wait()

    async def scenario() -> None:
        async with stranger(handle) as url:
            connection = await call(url)
            for _ in range(200):
                connection.write(bytes(100_000))
            waiting = asyncio.ensure_future(connection.drain())
            await accepted.wait()
            assert not waiting.done()
            go_on.set()
            async with time_limit():
                await waiting
                assert await connection.read(6) == b"enough"
            connection.close()

    run(scenario())
