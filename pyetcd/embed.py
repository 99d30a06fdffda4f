"""Embeds a member in an asyncio program.

    async with Server("--name=a", "--data-dir=a.etcd") as etcd:
        await etcd.wait_closed()

Avoid blocking the event loop: a leader that stalls for the election timeout loses its leadership.
The member logs to the "pyetcd" and "raft" loggers.
"""

import asyncio
import logging
from contextlib import suppress
from importlib import import_module
from typing import Self

import pyetcd.base.system.installation  # noqa: F401 (checks it)
from pyetcd.config import ConfigError, parse
from pyetcd.config.flags import LOG_FLAGS
from pyetcd.member import RunningMember

log = logging.getLogger(__name__)

# Backups to S3 import boto3, which needs this module. Python refuses to load it once the main
# thread has returned.
with suppress(RuntimeError):
    import_module("concurrent.futures.thread")


class MemberRemoved(Exception):
    """The member was permanently removed from the cluster."""


class Server:
    """A member that runs for the duration of an `async with` block."""

    def __init__(self, *flags: str) -> None:
        """Accept the same flags as the `pyetcd` command. Raises ConfigError if they are invalid."""
        self._config = config = parse(flags, {})
        if config.proxy.enabled:
            raise ConfigError("Server does not support --proxy; run the pyetcd command instead")
        for note in config.notes:
            logging.getLogger(note.logger).log(note.level, "%s", note.text)
        for name in sorted(config.explicit & LOG_FLAGS):
            log.warning("--%s has no effect, because this program configures its loggers", name)

    async def __aenter__(self) -> Self:
        """Start the member. Raises the same errors as `RunningMember.start`."""
        self._loop = asyncio.get_running_loop()
        self._config = self._config.with_absolute_paths()
        self._closed: asyncio.Future[None] = self._loop.create_future()
        self._member = await RunningMember.start(
            self._config,
            die=self._fail,
            on_removed=lambda: self._close(MemberRemoved(f"{self._config.name} was removed")),
        )
        return self

    async def __aexit__(self, *_: object) -> None:
        """Transfer leadership, complete the requests in flight, and close the files.

        If the task is cancelled meanwhile, the member drops its connections and closes its files.
        """
        try:
            await self._member.stop()
        except asyncio.CancelledError:
            await self._member.abort()
            raise
        finally:
            self._close(None)

    async def wait_ready(self) -> None:
        """Wait until the member is ready to serve clients, which requires a quorum.

        If the member stops first, raises the same errors as `wait_closed`.
        """
        await self._member.wait_ready(self._closed)
        if self._closed.done():
            await self.wait_closed()

    async def wait_closed(self) -> None:
        """Wait until the `async with` block has exited.

        If the member stops first, raises the cause: MemberRemoved or a fatal error such as OSError.
        """
        await asyncio.shield(self._closed)

    def _fail(self, error: BaseException) -> None:
        """Report a fatal error. Safe to call from any thread."""
        self._loop.call_soon_threadsafe(self._close, error)

    def _close(self, error: BaseException | None) -> None:
        if self._closed.done():
            return
        if error is None:
            self._closed.set_result(None)
        else:
            self._closed.set_exception(error)
            # Retrieve the exception so that asyncio won't log it if `wait_closed` is never called.
            self._closed.exception()
