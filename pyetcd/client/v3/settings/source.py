"""Follows the keys of a prefix through any failure, and says why they may be out of date."""

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from pyetcd.base.system import real_time as time
from pyetcd.client.errors import Attempt, ClientError, Closed, Unavailable
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.mirror import Mirror
from pyetcd.client.v3.settings.report import Version, is_report
from pyetcd.client.v3.settings.snapshot import Snapshot
from pyetcd.client.v3.wire import decoded, encoded

log = logging.getLogger(__name__)

_RETRY_SECONDS: Final = 1.0


class Source:
    """The keys as the cluster has them. Any thread can read the properties."""

    def __init__(self, gateway: GatewayClient, prefix: bytes, notify: Callable[[], None]) -> None:
        """`notify` is called after each change and each failure."""
        self.mirror = Mirror(gateway, prefix)
        # Counts the updates, starting with the first read
        self.version = 0
        self.last_failure: ClientError | None = None
        self._gateway = gateway
        self._prefix = prefix
        self._notify = notify
        self._failed_at = self._received_at = 0.0
        self._revision = 0
        # The revision of the last event
        self._changed_revision = 0

    @property
    def error(self) -> ClientError | None:
        """Why no updates arrive, or None if they do."""
        failure_age = time.monotonic() - self._failed_at
        seconds = self.mirror.silent_seconds
        if self.version and not seconds:
            return None
        # A failure from before the watch last worked does not explain this outage.
        if self.last_failure is not None and failure_age <= seconds:
            return self.last_failure
        reason = f"no member has responded for {seconds:.1f} s"
        return Unavailable(
            (Attempt(self._gateway._endpoints.preferred, reason, unreachable=False),)
        )

    def snapshot(self) -> Snapshot:
        values = {
            decoded(encoded(key).removeprefix(self._prefix)): decoded(kv.value)
            for key, kv in sorted(self.mirror.kvs.items())
        }
        # The reports on an inner folder are inside this one.
        values = {name: value for name, value in values.items() if not is_report(name, value)}
        return Snapshot(values, self._revision, self.mirror.loaded_at, self._received_at)

    def identify(self) -> Version:
        """Identify the keys by their last change, which is the same for all workers.

        This includes the reports on inner folders, because readers compare it with all stored keys.
        """
        kvs = self.mirror.kvs.values()
        written = max((kv.mod_revision for kv in kvs), default=0)
        # A restore can take the revision back without any event.
        return Version(max(written, min(self._changed_revision, self._revision)), len(kvs))

    async def run(self) -> None:
        """Follow the keys until the task is cancelled or the client is closed."""
        try:
            while True:
                try:
                    await self._receive()
                except Closed:
                    return
                except ClientError as error:
                    self._record(error)
                    await asyncio.sleep(_RETRY_SECONDS)
        finally:
            await self.mirror.__aexit__()

    async def _receive(self) -> None:
        if self.version:
            revisions = (event.kv.mod_revision for event in await self.mirror.changes())
            self._changed_revision = max(revisions, default=self._changed_revision)
        else:
            await self.mirror.__aenter__()
        self.version += 1
        self._revision, self._received_at = self.mirror.revision, time.time()
        self._notify()

    def _record(self, error: ClientError) -> None:
        previous = self.error
        if previous is not self.last_failure or type(error) is not type(previous):
            log.warning("cannot read the settings under %r: %s", decoded(self._prefix), error)
        self.last_failure, self._failed_at = error, time.monotonic()
        self._notify()
