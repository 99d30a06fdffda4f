"""Keeps a key alive for service discovery."""

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from pyetcd.client.errors import ClientError, Closed
from pyetcd.client.renewal import RENEWALS_PER_TTL
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.kv import execute
from pyetcd.client.v3.lease import LeaseLost, hold
from pyetcd.client.v3.wire import Compare, Key, Txn, put_request
from pyetcd.protocol.messages.rpc import PutResponse

log = logging.getLogger(__name__)

# The delay before a lost key is recreated
_RETRY_SECONDS: Final = 1.0


async def stay_registered(
    gateway: GatewayClient,
    key: Key,
    value: str | bytes,
    ttl_seconds: int,
    registered: asyncio.Future[None],
) -> None:
    """Put a key with a lease, and recreate the key whenever it is lost. Runs until cancelled.

    `registered` receives the outcome of the first attempt, which is not retried if it fails.
    """
    while True:
        try:
            async with hold(gateway, ttl_seconds) as lease:
                await gateway.call(put_request(key, value, lease), PutResponse, idempotent=True)
                if not registered.done():
                    registered.set_result(None)
                await _wait_until_missing(gateway, key, lease.ttl_seconds / RENEWALS_PER_TTL)
                raise LeaseLost(lease.id)
        except asyncio.CancelledError:
            if not registered.done():
                registered.set_exception(Closed())
            raise
        except Exception as error:
            # Forward any error from the first attempt, even a TypeError, or `register` would hang.
            if not registered.done():
                registered.set_exception(error)
                return
            log.warning("%s is no longer registered; registering it again: %s", key, error)
            await asyncio.sleep(_RETRY_SECONDS)


@contextmanager
def warning_if_stopped(task: asyncio.Task[None], key: Key) -> Iterator[None]:
    """Log a warning if closing the client stops the task of `stay_registered` within the block."""

    def warn(_: object) -> None:
        log.warning("%s is no longer registered, because its client was closed", key)

    task.add_done_callback(warn)
    try:
        yield
    finally:
        task.remove_done_callback(warn)


async def _wait_until_missing(gateway: GatewayClient, key: Key, interval_seconds: float) -> None:
    exists = Txn([Compare(key, "version", ">", 0)], [])
    while True:
        await asyncio.sleep(interval_seconds)
        # The cluster may be unavailable, or the user may only be allowed to write the key.
        with suppress(ClientError):
            if not (await execute(gateway, exists)).succeeded:
                return
