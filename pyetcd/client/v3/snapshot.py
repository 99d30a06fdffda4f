"""Downloads a snapshot, which is etcd's database file followed by its SHA-256 checksum."""

import asyncio
import hashlib
import os
import secrets
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path
from typing import Final

from pyetcd.base.system import probe
from pyetcd.base.system.files import Replacement
from pyetcd.client.errors import Attempt, Refused, Unavailable
from pyetcd.client.messages import Messages
from pyetcd.client.v3.callbacks import Helper
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.protocol.messages.maintenance import SnapshotRequest, SnapshotResponse

# How long to wait for more data. This is generous, because a large snapshot is slow to prepare.
_STALL_SECONDS: Final = 60.0
_CHECKSUM_BYTES: Final = 32


async def save(gateway: GatewayClient, path: str | os.PathLike[str]) -> int:
    """Atomically replace a file with a verified snapshot, and return its size."""
    helper = Helper()
    with _create(path) as replacement:
        messages = await gateway.open(
            SnapshotRequest(), SnapshotResponse, timeout_seconds=_STALL_SECONDS
        )
        size = 0
        with closing(messages):
            async for piece in _verified(messages):
                size += await helper.run(replacement.file.write, piece)
        await helper.run(replacement.commit)
    return size


async def _verified(messages: Messages[SnapshotResponse]) -> AsyncIterator[bytes]:
    """Yield the chunks of a snapshot. Raises Unavailable if the checksum does not match."""
    checksum, tail = hashlib.sha256(), b""
    problem = "it is incomplete or has the wrong checksum"
    try:
        while True:
            async with asyncio.timeout(_STALL_SECONDS):
                received = await messages.next()
            if received is None:
                break
            tail += received.blob
            checksum.update(tail[:-_CHECKSUM_BYTES])
            tail = tail[-_CHECKSUM_BYTES:]
            yield received.blob
    except TimeoutError:
        problem = f"nothing arrived for {_STALL_SECONDS:g} s"
    except Refused as error:
        problem = error.message
    if tail != checksum.digest():
        reason = f"the snapshot from {messages.endpoint} was not saved: {problem}"
        raise Unavailable((Attempt(messages.endpoint, reason, unreachable=False),))


def _create(path: str | os.PathLike[str]) -> Replacement:
    target = Path(path).resolve()
    if probe.exists(target) and not probe.is_file(target):
        raise FileExistsError(f"cannot save a snapshot as {target}, which is not a regular file")
    return Replacement(target, target.with_name(f"{target.name}.{secrets.token_hex(4)}.part"))
