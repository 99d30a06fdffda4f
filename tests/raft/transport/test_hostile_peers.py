"""Random nonsense from other hosts costs its own connection and raises nothing.

The fixture `run` fails if anything reaches the event loop's exception handler.
"""

import asyncio
from random import Random

import pytest

from raft.codec import encode_envelopes
from raft.transport.handshake import ACCEPTED, MAGIC, REJECTED, REMOVED, UNAVAILABLE
from tests.raft.transport.conftest import Run
from tests.raft.transport.members import (
    Member,
    answer,
    cluster,
    connection,
    frame,
    greeting,
    hello,
    install,
    read_answer,
    stranger,
)
from tests.support.polling import time_limit, until

URLS = [(), ("http://127.0.0.1:9",), ("http://[::1",), ("http://a..b:1", "http://\xb2:9")]
SNAPSHOTS = [b"", b"", b"\x02\x90", encode_envelopes([install(0x99, 2)])]
BODIES = [b"", b"hello", bytes(4), b"\0\0\0\1\1", b"\0\0\0\5hel", b"\xff" * 4, frame(b"x") * 9]
ANSWERS = [
    b"",
    b"\xff" * 9,
    b"x" * 30_000,
    b"HTTP/1.1 200 OK\r\n\r\n\x1b[31m",
    MAGIC,
    MAGIC + b"\xff" * 4,
    MAGIC + frame(b"\xff"),
    answer(REJECTED, "\x1b[31m\n"),
    answer(REMOVED),
    answer(UNAVAILABLE),
    answer(99),
    answer(),
    answer() + bytes(36),
    answer() + frame(b"\1"),
    answer() + b"\xff" * 4,
]


def odd_greeting(rng: Random) -> bytes:
    """A greeting that is mostly right, and something behind it."""
    said = hello(sender=0x99)._replace(snapshot=rng.choice(SNAPSHOTS))
    if rng.random() < 0.5:
        return greeting(said._replace(peer_urls=rng.choice(URLS))) + rng.choice(BODIES)
    data = bytearray(greeting(said))
    data[rng.randrange(len(data))] = rng.randrange(256)
    return bytes(data) + rng.choice(BODIES)


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("seed", range(3))
def test_malformed_greetings_do_no_harm(run: Run, seed: int) -> None:
    async def scenario() -> None:
        rng, b = Random(seed), Member(2)
        codes = set()
        async with cluster(b):
            for _ in range(150):
                data = odd_greeting(rng)
                cut = rng.randrange(len(data))
                async with connection(b, data[:cut]) as (reader, writer):
                    await asyncio.sleep(0)
                    writer.write(data[cut:])
                    if rng.random() < 0.7:
                        writer.write_eof()
                        async with time_limit():
                            try:
                                codes.add((await read_answer(reader))[0])
                            except OSError, EOFError:
                                pass
        assert {ACCEPTED, REJECTED} <= codes

    run(scenario())


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("seed", range(3))
def test_malformed_responses_do_not_stop_the_dialer(run: Run, seed: int) -> None:
    rng = Random(seed)
    calls: list[bytes] = []

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if rng.random() < 0.9:
            calls.append(await reader.read(2000))
        writer.write(rng.choice(ANSWERS))
        await asyncio.sleep(rng.choice([0, 0.002]))

    async def scenario() -> None:
        a = Member(1)
        async with cluster(a), stranger(handle) as url:
            a.transport.add_peer(3, [url])
            while len(calls) < 150:
                known = len(calls)
                a.transport.send([install(1, 3)])
                await until(lambda known=known: len(calls) > known)
            await a.transport.stop()

    run(scenario())
