"""Tracks whether a lease or lock has been lost, and interrupts the code that relies on it."""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager

from pyetcd.client.errors import ClientError


class LeaseLost(ClientError):
    """A lease expired or was revoked while in use, or a lock's key was deleted."""

    # Why the cluster has denied the lease's last renewal, if it has
    _denial = ""

    def __init__(self, lease_id: int) -> None:
        super().__init__(lease_id)
        self.lease_id = lease_id

    def __str__(self) -> str:
        if self._denial:
            return f"lease {self.lease_id:x} was lost, as its renewals were denied: {self._denial}"
        return f"lease {self.lease_id:x} or its key was deleted, or no member renewed it in time"


class Tenure:
    """The period for which a program has a lease, or a place in the queue of a lock."""

    def __init__(self) -> None:
        self._over = asyncio.Event()
        self._callbacks: list[Callable[[], object]] = []

    @property
    def is_over(self) -> bool:
        return self._over.is_set()

    def end(self) -> None:
        """End the tenure, whether by a loss or by a release. Further calls have no effect."""
        if not self.is_over:
            self._over.set()
            for callback in self._callbacks:
                callback()

    async def wait(self) -> None:
        await self._over.wait()

    @contextmanager
    def on_end(self, callback: Callable[[], object]) -> Iterator[None]:
        """Call `callback` if the tenure ends while the block runs."""
        self._callbacks.append(callback)
        try:
            yield
        finally:
            self._callbacks.remove(callback)

    @contextmanager
    def interrupting(self, lease_id: int) -> Iterator[None]:
        """Cancel the current task if the tenure ends during the block, and raise LeaseLost."""
        task = asyncio.current_task()
        assert task is not None, "no task"
        cancellations = task.cancelling()
        try:
            try:
                with self.on_end(task.cancel):
                    yield
            finally:
                # A block that catches the cancellation may or may not have withdrawn it.
                if self.is_over and task.cancelling() > cancellations:
                    task.uncancel()
        except asyncio.CancelledError:
            # Raise LeaseLost only if the loss alone cancelled the task, so that other cancellations
            # still propagate. `asyncio.timeout` makes the same check.
            if self.is_over and task.cancelling() <= cancellations:
                raise LeaseLost(lease_id) from None
            raise


@contextmanager
def running(work: Coroutine[None, None, None]) -> Iterator[asyncio.Task[None]]:
    """Run `work` in a task during the block. Leaving never waits, so it cannot be interrupted."""
    task = asyncio.create_task(work)
    try:
        yield task
    finally:
        task.cancel()


async def first_of(one: Coroutine[None, None, None], other: Coroutine[None, None, None]) -> None:
    """Run two coroutines until either returns or raises."""
    with running(one) as first, running(other) as second:
        done, _ = await asyncio.wait([first, second], return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
