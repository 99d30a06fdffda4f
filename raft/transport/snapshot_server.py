"""Receives snapshots, streaming each one to disk and removing it if the transfer fails.

A worker thread writes one piece at a time. The connection is not read in the meantime, so only a
few pieces are ever in memory.
"""

import asyncio
import logging
from collections.abc import Callable

from raft.codec import DecodeError, decode_envelopes
from raft.errors import RaftError, show_id
from raft.messages import Envelope, InstallSnapshot
from raft.threads import WorkerThread
from raft.transport.connection import Connection, limit
from raft.transport.handshake import UNAVAILABLE, Hello, Refusal
from raft.transport.settings import Local, SnapshotFiles, SnapshotReceiver
from raft.transport.snapshot_sender import PIECE_BYTES
from raft.types import SnapshotMeta

log = logging.getLogger(__name__)


class SnapshotServer:
    """Receives one snapshot at a time. A member's snapshot preempts one from an unknown server.

    Invariants:
      1. `on_envelopes` receives an `InstallSnapshot` only after its file has been committed.
      2. Every file that is started is either committed or aborted, even if one side stops.
    """

    def __init__(self, local: Local, is_member: Callable[[int], bool]) -> None:
        self._local = local
        self._is_member = is_member
        self._sender = 0
        self._task: asyncio.Task[object] | None = None

    async def receive(self, hello: Hello, connection: Connection) -> None:
        """Receive the snapshot that `hello` announces. Raises Refusal on failure."""
        envelope, meta = _decode_envelope(hello)
        if self._task is not None:
            if self._is_member(self._sender) or not self._is_member(hello.sender):
                raise Refusal("another snapshot is being received", UNAVAILABLE)
            self._task.cancel()
        log.info("receiving the snapshot at index %d from %s", meta.index, show_id(hello.sender))
        self._task, self._sender = asyncio.current_task(), hello.sender
        connection.write_answer()
        try:
            await self._receive(meta, connection)
        except (RaftError, OSError) as error:
            raise Refusal(str(error), UNAVAILABLE) from error
        finally:
            if self._task is asyncio.current_task():
                self._task = None
        log.info("received the snapshot at index %d from %s", meta.index, show_id(hello.sender))
        # Deliver the message in a callback, so that any exception goes to the event loop's handler.
        asyncio.get_running_loop().call_soon(self._local.events.on_envelopes, [envelope])

    async def _receive(self, meta: SnapshotMeta, connection: Connection) -> None:
        """Stream the snapshot to disk and commit it. Raises RaftError or OSError on failure."""
        loop, tuning = asyncio.get_running_loop(), self._local.tuning
        # Using a single thread ensures that the file is not aborted while a write is in progress.
        thread = WorkerThread("raft-snapshot-receive")
        file = _File(self._local.files, meta)
        # Time spent waiting for the local disk does not count as a stall.
        waited_seconds, received_bytes = 0.0, 0
        try:
            await thread.run(file.begin)
            while True:
                asked_at = loop.time()
                async with limit(tuning.stall_seconds, "read"):
                    data = await connection.read_frame(PIECE_BYTES)
                if not data:
                    break
                waited_seconds += loop.time() - asked_at
                received_bytes += len(data)
                if waited_seconds > tuning.stall_seconds:
                    if received_bytes < tuning.least_stall_bytes:
                        raise OSError(f"only {received_bytes} bytes in {waited_seconds:.0f} s")
                    waited_seconds, received_bytes = 0.0, 0
                await thread.run(file.write, data)
            await thread.run(file.commit)
        finally:
            ended = thread.run(file.end)
            thread.shutdown(wait=False)
            # Shield the cleanup, or a second cancellation would drop it from the thread's queue.
            await asyncio.shield(ended)


class _File:
    """A snapshot that is being written. Only the worker thread calls its methods."""

    def __init__(self, files: SnapshotFiles, meta: SnapshotMeta) -> None:
        self._files = files
        self._meta = meta
        self._receiver: SnapshotReceiver | None = None

    def begin(self) -> None:
        self._receiver = self._files.receive_snapshot(self._meta)

    def write(self, data: bytes) -> None:
        assert self._receiver is not None, "written to before it was begun"
        self._receiver.write(data)

    def commit(self) -> None:
        assert self._receiver is not None, "committed before it was begun"
        self._receiver.commit()
        self._receiver = None

    def end(self) -> None:
        """Abort the file, unless it was committed or never started."""
        if self._receiver is not None:
            try:
                self._receiver.abort()
            except OSError as error:
                log.warning("cannot remove an incomplete snapshot: %s", error)


def _decode_envelope(hello: Hello) -> tuple[Envelope, SnapshotMeta]:
    try:
        [envelope] = decode_envelopes(hello.snapshot)
    except (DecodeError, ValueError) as error:
        raise Refusal(f"malformed announcement of a snapshot: {error}") from None
    message = envelope.message
    ids = (envelope.sender, envelope.recipient)
    if not isinstance(message, InstallSnapshot) or ids != (hello.sender, hello.recipient):
        raise Refusal("the announcement is not an InstallSnapshot from sender to recipient")
    return envelope, message.meta
