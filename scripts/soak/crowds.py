"""Faults: many, slow or hostile clients. Afterwards, the member must free their connections."""

import asyncio
import random
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from scripts.soak.faults import Fault, Scene
from scripts.soak.members import Member

BODY_BYTES: Final = 100 * 1024 * 1024
# The other clients open and close connections, too.
SPARE_DESCRIPTORS: Final = 150
# Few enough that a busy machine completes their TLS handshakes within the member's timeout
CONNECTING_AT_ONCE: Final = 25
# Without TLS, the limit is the member's backlog of connections that it has yet to accept.
PLAIN_AT_ONCE: Final = 500
ALMOST_HTTP: Final = (
    b"",
    b"GET /v2/keys/ HTTP/1.1\r\n",
    b"PUT /v2/keys/x HTTP/1.1\r\nContent-Length: -1",
)


def _headers(scene: Scene) -> str:
    return f"Host: soak\r\nAuthorization: {scene.cluster.endpoints[0].authorization}\r\n"


async def crowd(scene: Scene, size: int, first_bytes: str) -> None:
    """Open `size` connections that send some bytes and read nothing, then abort them."""
    member = scene.choose()
    before = len(member.process.descriptors())
    scene.note(f"{size} connections to {member.name}")
    # Silent clients skip the TLS handshake. Thousands of handshakes take minutes, so the member
    # would close the first connections long before the last ones are open.
    endpoint = member.endpoint if first_bytes else replace(member.endpoint, credentials=None)
    writers: list[asyncio.StreamWriter] = []
    limit = asyncio.Semaphore(CONNECTING_AT_ONCE if endpoint.tls else PLAIN_AT_ONCE)

    async def connect() -> None:
        async with limit:
            try:
                async with asyncio.timeout(10):
                    _, writer = await endpoint.connect()
            except (OSError, TimeoutError) as error:
                scene.problems.append(f"a connection to {member.name} failed: {error!r}")
                return
            writer.write(first_bytes.encode())
            writers.append(writer)

    await asyncio.gather(*(connect() for _ in range(size)))
    scene.note(f"{len(member.process.descriptors()) - before} are open at once")
    await scene.hold(1.0, 2.0)
    for writer in writers:
        writer.transport.abort()
    await _wait_closed(scene, member, before)


async def _wait_closed(scene: Scene, member: Member, before: int) -> None:
    async def has_closed() -> bool:
        return len(member.process.descriptors()) < before + SPARE_DESCRIPTORS

    await scene.cluster.until(has_closed, f"{member.name} to close the aborted connections")


async def slow_readers(scene: Scene) -> None:
    """Open streams, and do not read them."""
    path = f"/v2/keys{scene.root}?wait=true&recursive=true&stream=true"
    await crowd(scene, 100, f"GET {path} HTTP/1.1\r\n{_headers(scene)}\r\n")


async def slowloris(scene: Scene) -> None:
    """Open requests that never end."""
    await crowd(scene, 300, "GET /v2/keys/ HTTP/1.1\r\nX-Slow: a")


async def vanishing_watchers(scene: Scene) -> None:
    path = f"/v2/keys{scene.root}/unused?wait=true&recursive=true"
    await crowd(scene, 2_000, f"GET {path} HTTP/1.1\r\n{_headers(scene)}\r\n")


async def malformed(scene: Scene) -> None:
    """Send random bytes and malformed requests."""
    member = scene.choose()
    scene.note(f"malformed requests to {member.name}")
    # Both inside TLS and in place of its handshake
    endpoints = [member.endpoint, replace(member.endpoint, credentials=None)]

    async def send(rng: random.Random) -> None:
        for _ in range(20):
            try:
                reader, writer = await rng.choice(endpoints).connect()
                writer.write(
                    rng.choice(ALMOST_HTTP) + rng.randbytes(rng.randrange(2_000)) + b"\r\n\r\n"
                )
                async with asyncio.timeout(0.2):
                    await reader.read(1_000)
            except OSError, TimeoutError:
                pass
            else:
                writer.transport.abort()

    seeds = [scene.random.getrandbits(32) for _ in range(30)]
    await asyncio.gather(*(send(random.Random(seed)) for seed in seeds))


async def large_body(scene: Scene) -> None:
    """Send a value of 100 MB, which the member must refuse."""
    member = scene.choose()
    scene.note(f"a body of {BODY_BYTES} bytes to {member.name}")
    try:
        reader, writer = await member.endpoint.connect()
        writer.write(
            f"PUT /v2/keys/large HTTP/1.1\r\n{_headers(scene)}".encode()
            + b"Content-Length: %d\r\n\r\n" % BODY_BYTES
        )
        piece = bytes(1024 * 1024)
        answering = asyncio.create_task(reader.readline())
        for _ in range(BODY_BYTES // len(piece)):
            if answering.done():
                break
            writer.write(piece)
            # After a failed write, the answer or the same error follows.
            with suppress(OSError):
                await writer.drain()
            await asyncio.sleep(0)
        async with asyncio.timeout(5):
            answer = await answering
    except (OSError, TimeoutError) as error:
        scene.note(f"the connection was closed: {error!r}")
        return
    scene.note(f"answered {answer[:40]!r}")
    if answer and b" 4" not in answer:
        scene.problems.append(f"a body of {BODY_BYTES} bytes was answered {answer!r}")
    writer.transport.abort()


FAULTS: Final = (
    Fault("10,000 idle connections", partial(crowd, size=10_000, first_bytes="")),
    Fault("2,000 vanishing watchers", vanishing_watchers),
    Fault("slow readers", slow_readers),
    Fault("slowloris", slowloris),
    Fault("malformed requests", malformed),
    Fault("100 MB body", large_body),
)
