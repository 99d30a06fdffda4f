"""`LiveMapping` is a read-only dictionary that stays in sync with the cluster."""

import asyncio
import logging
import traceback
from collections.abc import (
    Awaitable,
    Callable,
    Coroutine,
    ItemsView,
    Iterator,
    KeysView,
    Mapping,
    ValuesView,
)
from typing import Final, Self, TypeAlias

from pyetcd.client.endpoints import check_wait
from pyetcd.client.errors import ClientError, Closed
from pyetcd.client.forks import Origin
from pyetcd.client.v3.async_closing import AsyncClosing
from pyetcd.client.v3.callbacks import CallbackMisuse
from pyetcd.client.v3.mirror import Mirror
from pyetcd.client.v3.tenure import running
from pyetcd.client.v3.wire import Event, counted

log = logging.getLogger(__name__)

# The retry delay after the server rejects the watch, for example for lack of permission
_RETRY_SECONDS: Final = 1.0

# A callback that receives each change. It may be a coroutine function.
OnChange: TypeAlias = Callable[[Event], Awaitable[object] | object]


class LiveMapping(Mapping[str, bytes]):
    """A read-only dictionary of all keys with a prefix, kept up to date until it is closed.

    Create one with `Client.mapping` or `AsyncClient.mapping`. Any thread can read the mapping.
    """

    def __init__(self, mirror: Mirror, on_change: OnChange | None) -> None:
        """Wrap an open mirror. Closing the mapping also closes the mirror."""
        # Keeps the owning client from being garbage collected (and closed) while the mapping exists
        self.client: object = None
        self._mirror = mirror
        self._on_change = on_change
        # The current contents. Each change replaces the dict, so that iterators stay valid.
        self._values = {key: kv.value for key, kv in mirror.kvs.items()}
        # The changes that have not been applied to `_values` yet
        self._unpublished: list[Event] = []
        # For each key, the latest change that `on_change` has not received yet
        self._pending: dict[str, Event] = {}
        self._has_pending = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._origin = Origin()
        self.task = asyncio.create_task(self._run())

    def _present(self) -> dict[str, bytes]:
        """Return the current values. Raises RuntimeError after a fork, as they would be stale."""
        self._origin.check()
        return self._values

    def __getitem__(self, key: str) -> bytes:
        return self._present()[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self._present())

    def __len__(self) -> int:
        return len(self._present())

    # These views are consistent snapshots, even if the cluster changes in the meantime.

    def keys(self) -> KeysView[str]:
        return self._present().keys()

    def values(self) -> ValuesView[bytes]:
        return self._present().values()

    def items(self) -> ItemsView[str, bytes]:
        return self._present().items()

    def __repr__(self) -> str:
        # Error pages and crash reports print this, and the values may be secret.
        count = len(self._values)
        return f"<LiveMapping of {count} key{'' if count == 1 else 's'}>"

    @property
    def stale_seconds(self) -> float:
        """The time in seconds since the member that sends the updates last responded, or 0.

        It is 0 as long as the member responds to checks, which it must do every six seconds.
        """
        self._present()
        return self._mirror.silent_seconds

    def close(self) -> None:
        """Stop updating the mapping. Its last contents remain readable."""
        if not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self.task.cancel)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def _run(self) -> None:
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._follow())
                tasks.create_task(self._report())
        finally:
            self._on_change = None  # This stops its thread, if it has one.
            await self._mirror.__aexit__()

    async def _follow(self) -> None:
        is_reported = False
        while True:
            try:
                events = await self._mirror.changes()
            except ClientError as error:
                if not is_reported:
                    log.warning(
                        "a mapping is stale because the server rejected its watch: %s", error
                    )
                is_reported = True
                await asyncio.sleep(_RETRY_SECONDS)
                continue
            is_reported = False
            if events and not self._unpublished:
                # Defer the copying, so that all messages that have arrived share one copy.
                self._loop.call_soon(self._publish)
            self._unpublished += events

    async def _wait_for(self, revision: int, wait_seconds: float | None) -> None:
        self._origin.check()
        revision, wait_seconds = counted("revision", revision), check_wait(wait_seconds)
        with running(self._mirror.reach(revision)) as reaching:
            await asyncio.wait(
                [reaching, self.task], timeout=wait_seconds, return_when=asyncio.FIRST_COMPLETED
            )
            if reaching.done():
                reaching.result()
            elif self.task.done():
                raise Closed("the mapping is closed")
            elif not 0 < revision <= self._mirror.revision:
                target = f"revision {revision}" if revision else "the current revision"
                raise TimeoutError(f"the mapping did not reach {target} within {wait_seconds:g} s")
        self._publish()

    def _publish(self) -> None:
        events, self._unpublished = self._unpublished, []
        if not events:
            return
        values = dict(self._values)
        for event in events:
            if event.is_deletion:
                values.pop(event.kv.key, None)
            else:
                values[event.kv.key] = event.kv.value
        self._values = values
        if self._on_change is not None:
            self._pending |= {event.kv.key: event for event in events}
            self._has_pending.set()

    async def _report(self) -> None:
        """Pass changes to `on_change`. A slow callback does not delay updates to the mapping."""
        while self._on_change is not None:
            await self._has_pending.wait()
            self._has_pending.clear()
            events, self._pending = self._pending, {}
            for event in events.values():
                try:
                    result = self._on_change(event)
                    if isinstance(result, Awaitable):
                        await result
                except Exception as error:
                    # The messages of the program's own exceptions often quote the value.
                    reason = f": {error}" if isinstance(error, CallbackMisuse | ClientError) else ""
                    trace = "".join(traceback.format_tb(error.__traceback__))
                    text = "the on_change callback failed for key %s\n%s%s"
                    log.error(text, event.kv.key, trace, type(error).__name__ + reason)


class AsyncMapping(AsyncClosing, LiveMapping):  # type: ignore[misc]
    """The `LiveMapping` of an `AsyncClient`."""

    async def wait_for(self, revision: int = 0, *, wait_seconds: float | None = None) -> None:
        """Wait until the mapping shows all writes up to `revision`, or by default, up to now.

        This sends a request, so it also waits for the end of an outage. Raises TimeoutError after
        `wait_seconds`, and Closed if the mapping is closed.
        """
        if asyncio.get_running_loop() is not self._loop:
            raise RuntimeError("wait for a mapping on the event loop of its client")
        await self._wait_for(revision, wait_seconds)


class BlockingMapping(LiveMapping):
    """The `LiveMapping` of a `Client`."""

    _run_on_loop: Callable[[Coroutine[None, None, None]], None]

    def wait_for(self, revision: int = 0, *, wait_seconds: float | None = None) -> None:
        """Wait until the mapping shows all writes up to `revision`, or by default, up to now.

        This sends a request, so it also waits for the end of an outage. Raises TimeoutError after
        `wait_seconds`, and Closed if the mapping is closed.
        """
        self._run_on_loop(self._wait_for(revision, wait_seconds))
