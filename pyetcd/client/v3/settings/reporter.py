"""Keeps a worker's report in the cluster, without ever holding up the application."""

import asyncio
import logging
import os
import secrets
import socket
from contextlib import suppress
from typing import Final

from pyetcd.client.errors import ClientError, Closed, LeaseNotFound, PermissionDenied, Refused
from pyetcd.client.v3.deletion import watch_for_deletion
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.lease import Lease, LeaseLost, create, kept_alive
from pyetcd.client.v3.settings.report import Report
from pyetcd.client.v3.tenure import first_of
from pyetcd.client.v3.wire import KeyValue, decoded, encoded, header_of, put_request
from pyetcd.protocol.messages.rpc import PutResponse

log = logging.getLogger(__name__)

# `import --wait` waits this long for a worker that has exited without closing its client.
TTL_SECONDS: Final = 10
# The pause after each write, so that frequent changes cause a bounded number of reports
_PAUSE_SECONDS: Final = 0.25
_FIRST_RETRY_SECONDS: Final = 1.0
_LAST_RETRY_SECONDS: Final = 10.0
# How long closing waits for the report's removal. Otherwise, it expires.
_REVOKE_SECONDS: Final = 0.25


class Reporter:
    """Writes the latest report of one process until `task` is cancelled. It only logs failures."""

    def __init__(self, gateway: GatewayClient, prefix: str) -> None:
        self._gateway = gateway
        self._prefix = prefix
        # Containers may have the same host name and process ID.
        self._key = f"{prefix}{socket.gethostname()}:{os.getpid()}:{secrets.token_hex(4)}"
        self._value = b""
        self._changed = asyncio.Event()
        # The kind of refusal that has been logged since the last write
        self._logged: type[ClientError] | None = None
        self._retry_seconds = _FIRST_RETRY_SECONDS
        self.task = asyncio.create_task(self._run())

    def update(self, report: Report) -> None:
        if (value := report.encode()) != self._value:
            self._value = value
            self._changed.set()

    async def _run(self) -> None:
        await self._changed.wait()
        with suppress(Closed):
            while True:
                try:
                    await self._hold(await create(self._gateway, TTL_SECONDS))
                except LeaseLost, LeaseNotFound:
                    await asyncio.sleep(_PAUSE_SECONDS)
                except ClientError as error:
                    await self._back_off(error)

    async def _hold(self, lease: Lease) -> None:
        """Keep the report up to date until the lease is lost."""
        try:
            with kept_alive(lease), lease._tenure.interrupting(lease.id):
                while True:
                    try:
                        revision = await self._write(lease)
                        await first_of(self._write_changes(lease), self._watch(revision))
                        await asyncio.sleep(_PAUSE_SECONDS)
                    except LeaseNotFound:
                        raise
                    except ClientError as error:
                        # The old report stays, so that nobody takes this worker for up to date.
                        await self._back_off(error)
        except asyncio.CancelledError:
            cleanups = self._gateway.background.cleanups
            cleanup = cleanups.start(lease._send_revocation, _REVOKE_SECONDS)
            # If this task is cancelled again, the client finishes the cleanup.
            await cleanup.wait()
            cleanup.task.cancel()
            raise

    async def _write(self, lease: Lease) -> int:
        self._changed.clear()
        request = put_request(self._key, self._value, lease)
        response = await self._gateway.call(request, PutResponse, idempotent=True)
        self._logged, self._retry_seconds = None, _FIRST_RETRY_SECONDS
        return header_of(response).revision

    async def _write_changes(self, lease: Lease) -> None:
        while True:
            await asyncio.sleep(_PAUSE_SECONDS)
            await self._changed.wait()
            await self._write(lease)

    async def _watch(self, revision: int) -> None:
        """Return once the key may differ from the report, as after a revert or a restore."""

        def differs(kv: KeyValue) -> bool:
            return kv.value != self._value

        try:
            await watch_for_deletion(
                self._gateway, self._key, revision, is_own=True, is_lost=differs
            )
        except PermissionDenied:  # The user may only be allowed to write the key.
            await asyncio.Event().wait()

    async def _back_off(self, error: ClientError) -> None:
        if isinstance(error, Closed):
            raise error
        # An outage is already logged by the code that reads the settings.
        if isinstance(error, Refused) and type(error) is not self._logged:
            self._logged = type(error)
            prefix = decoded(self._gateway.absolute(encoded(self._prefix)))
            log.warning("cannot report under %r which settings are in use: %s", prefix, error)
        self._changed.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(self._retry_seconds):
                await self._changed.wait()
        self._retry_seconds = min(2 * self._retry_seconds, _LAST_RETRY_SECONDS)
