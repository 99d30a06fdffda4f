"""Sends a snapshot: streams it from the disk of this member to the disk of another one.

Each snapshot has a connection of its own. A thread reads one piece at a time, so the size of a
snapshot affects neither the event loop nor the memory.
"""

import asyncio
from collections.abc import Generator
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from raft.codec import encode_envelopes
from raft.messages import Envelope
from raft.transport.connection import Connection, dial, limit
from raft.transport.dialing import step_timeout
from raft.transport.settings import Local
from raft.types import SnapshotMeta

# The size of a frame. The sender waits after each one until the connection can take more.
PIECE_BYTES: Final = 64 * 1024


async def send_snapshot(local: Local, url: str, envelope: Envelope, meta: SnapshotMeta) -> None:
    """Send the snapshot `meta` and its message to the recipient of `envelope`, which is at `url`.

    Raises RaftError or OSError if it was not delivered.
    """
    tuning, peer_id = local.tuning, envelope.recipient
    hello = local.hello(peer_id, snapshot=encode_envelopes([envelope]))
    loop = asyncio.get_running_loop()
    # One thread, so that the file is closed only after the read in flight.
    thread = ThreadPoolExecutor(1, "raft-snapshot-send")
    connection: Connection | None = None
    try:
        chunks = await loop.run_in_executor(thread, local.files.open_snapshot, meta)
        try:
            async with step_timeout(tuning.dial_seconds, url):
                connection = await dial(url, hello, tls=local.client_tls, network=local.network)
            while not connection.has_answer:
                # Reading has no time limit, because a slow disk is not the peer's fault.
                chunk = await loop.run_in_executor(thread, next, chunks, None)
                if chunk is None:
                    connection.write_frame(b"")
                    break
                await _write(connection, chunk, tuning.stall_seconds)
        finally:
            if isinstance(chunks, Generator):
                thread.submit(chunks.close)
        async with limit(tuning.commit_seconds, "wait for the response"):
            await connection.read_answer(peer_id=peer_id, url=url)
    finally:
        thread.shutdown(wait=False)
        if connection is not None:
            connection.close()


async def _write(connection: Connection, chunk: bytes, stall_seconds: float) -> None:
    """Write one piece after another, as long as the peer takes them."""
    for start in range(0, len(chunk), PIECE_BYTES):
        connection.write_frame(chunk[start : start + PIECE_BYTES])
        async with limit(stall_seconds, "write"):
            await connection.drain()
        if connection.has_answer:
            return
