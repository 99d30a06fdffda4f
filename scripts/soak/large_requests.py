"""Fault: large requests and slow readers, while all other clients are served as usual."""

import asyncio
import hashlib
import time
from collections.abc import Iterable
from typing import Final

import grpc

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseRevokeRequest
from pyetcd.protocol.messages.maintenance import SnapshotRequest
from pyetcd.protocol.messages.rpc import (
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
)
from scripts.soak.bystanders import Bystanders
from scripts.soak.faults import Fault, Scene
from scripts.soak.grpc_channel import watch_requests

# The most operations of a transaction. With large values, they almost reach the size limit.
OPERATIONS: Final = 128
KEYS: Final = 234 * OPERATIONS
LARGE_VALUE: Final = bytes(11_000)
REPETITIONS: Final = 5
CALL_SECONDS: Final = 60.0
WATCH_SECONDS: Final = 300.0
SNAPSHOTS: Final = 3
SNAPSHOT_SECONDS: Final = 5.0
DIGEST_BYTES: Final = 32


async def send_large(scene: Scene) -> None:
    """Write, read and delete many keys at once."""
    prefix = scene.root.encode() + b"/large/"
    everything = prefix, prefix + b"z"

    async def send(name: str, requests: Iterable[Message]) -> None:
        for request in requests:
            # Undecoded, because some responses are large.
            await scene.v3.channels.choose().call(name, request, CALL_SECONDS, bytes)

    async with Bystanders(scene):
        granted = await scene.v3.channels.retry("Lease.LeaseGrant", LeaseGrantRequest(3600))
        lease, over = granted.ID, asyncio.Event()
        # The first change can come before the watch.
        first = granted.header.revision + 1
        request = WatchCreateRequest(*everything, start_revision=first)
        watching = asyncio.create_task(_watch_slowly(scene, request, over))
        await send("KV.Txn", (_puts(prefix, at, lease) for at in range(0, KEYS, OPERATIONS)))
        await asyncio.gather(
            send("KV.Range", [RangeRequest(*everything)] * REPETITIONS),
            send("KV.Range", [RangeRequest(*everything, sort_target=4, limit=9)] * REPETITIONS),
            send("KV.Txn", [_puts(prefix, 0, value=LARGE_VALUE)] * REPETITIONS),
            *(_read_slowly(scene) for _ in range(SNAPSHOTS)),
        )
        await send("Lease.LeaseRevoke", [LeaseRevokeRequest(lease)])
        await send("KV.DeleteRange", [DeleteRangeRequest(*everything, prev_kv=True)])
        over.set()
        await watching


def _puts(prefix: bytes, first: int, lease: int = 0, value: bytes = b"small") -> TxnRequest:
    """Return a transaction that puts `OPERATIONS` keys. Every other one gets the lease."""
    numbers = range(first, first + OPERATIONS)
    puts = [PutRequest(prefix + b"%d" % number, value, lease * (number % 2)) for number in numbers]
    return TxnRequest(success=[RequestOp(request_put=put) for put in puts])


async def _watch_slowly(scene: Scene, request: WatchCreateRequest, over: asyncio.Event) -> None:
    """Check that a client receives every change, although it reads slowly until `over` is set."""
    expected, found = 2 * KEYS + REPETITIONS * OPERATIONS, 0
    channel = scene.v3.channels.choose()
    try:
        async for response in channel.stream("Watch.Watch", watch_requests(request), WATCH_SECONDS):
            found += len(response.events)
            if response.canceled or found >= expected:
                break
            if not over.is_set():
                await asyncio.sleep(0.1)
    except grpc.aio.AioRpcError as error:
        scene.note(f"a watch ended: {error!r}")
    if found != expected:
        scene.problems.append(f"a slow reader received {found} of {expected} events")


async def _read_slowly(scene: Scene) -> None:
    """Receive a backup in `SNAPSHOT_SECONDS` at least, and check that it is complete."""
    began, data = time.monotonic(), bytearray()
    try:
        async for part in scene.v3.channels.choose().receive(
            "Maintenance.Snapshot", SnapshotRequest()
        ):
            data += part.blob
            share = len(data) / (len(data) + part.remaining_bytes)
            await asyncio.sleep(began + share * SNAPSHOT_SECONDS - time.monotonic())
    except grpc.aio.AioRpcError as error:
        scene.problems.append(f"a backup for a slow reader fails: {error.details()}")
        return
    if hashlib.sha256(data[:-DIGEST_BYTES]).digest() != data[-DIGEST_BYTES:]:
        scene.problems.append(f"a backup of {len(data)} bytes has the wrong hash")


FAULTS: Final = (Fault("large requests", send_large, fills=True),)
