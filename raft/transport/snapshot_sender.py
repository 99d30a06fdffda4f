"""Streams a snapshot from this member's disk to another member's.

Each snapshot uses its own connection. A worker thread reads one piece at a time, so even a large
snapshot neither blocks the event loop nor uses much memory.
"""

import asyncio
from collections.abc import Awaitable, Callable, Generator
from typing import Final

from raft.codec import encode_envelopes
from raft.messages import Envelope
from raft.threads import WorkerThread
from raft.transport.channel import Channel
from raft.transport.connection import Connection, limit
from raft.transport.dialing import step_timeout
from raft.transport.handshake import Hello
from raft.transport.settings import Local
from raft.transport.stream import PeerStream
from raft.types import SnapshotMeta

# The frame size. After each frame, the sender waits for the write buffer to drain.
PIECE_BYTES: Final = 64 * 1024


async def send_snapshot(
    local: Local,
    url: str,
    envelope: Envelope,
    meta: SnapshotMeta,
    dial: Callable[[str, Hello], Awaitable[Connection]],
    channel: Channel,
) -> None:
    """Send a snapshot and its InstallSnapshot message to the peer at `url`, connecting by `dial`.

    `channel` carries the other messages to that peer. Raises RaftError or OSError unless the peer
    confirms the snapshot.
    """
    tuning, peer_id = local.tuning, envelope.recipient
    hello = local.hello(peer_id, snapshot=encode_envelopes([envelope]))
    # Using a single thread ensures that the file is not closed while a read is in progress.
    thread = WorkerThread("raft-snapshot-send")
    connection: Connection | None = None
    try:
        chunks = await thread.run(local.files.open_snapshot, meta)
        try:
            async with step_timeout(tuning.dial_seconds, url):
                connection = await dial(url, hello)
            while not connection.has_answer:
                # Reads have no timeout, because a slow local disk is not the peer's fault.
                chunk = await thread.run(lambda: next(chunks, None))
                if chunk is None:
                    connection.write_frame(b"")
                    break
                await _write(connection, chunk, tuning.stall_seconds)
        finally:
            if isinstance(chunks, Generator):
                thread.submit(chunks.close)
        async with limit(tuning.commit_seconds, "wait for the response"):
            answer = connection.read_answer(peer_id=peer_id, url=url)
            await _await_answer(answer, channel.outgoing, tuning.stall_seconds)
    finally:
        thread.shutdown(wait=False)
        if connection is not None:
            connection.close()


async def _await_answer(
    answer: Awaitable[None], stream: PeerStream | None, stall_seconds: float
) -> None:
    """Wait for `answer`, but for only `stall_seconds` once the stream of messages is lost.

    The snapshot's connection has no keepalives, so only that stream reveals a power failure or a
    broken link. A peer that receives the whole snapshot installs it even if nobody waits.
    """
    task = asyncio.ensure_future(answer)
    try:
        if stream is not None:
            await asyncio.wait([task, stream.lost], return_when=asyncio.FIRST_COMPLETED)
        async with limit(stall_seconds, "wait for the response"):
            await task
    finally:
        task.cancel()


async def _write(connection: Connection, chunk: bytes, stall_seconds: float) -> None:
    """Send a chunk in frames, stopping early if the peer responds or disconnects."""
    for start in range(0, len(chunk), PIECE_BYTES):
        connection.write_frame(chunk[start : start + PIECE_BYTES])
        async with limit(stall_seconds, "write"):
            await connection.drain()
        if connection.has_answer:
            return
