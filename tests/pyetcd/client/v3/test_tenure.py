"""How the loss of a lease or lock interrupts the block that relies on it."""

import asyncio
import pickle
from contextlib import suppress

import pytest

from pyetcd.client import LeaseLost
from pyetcd.client.v3.tenure import Tenure, first_of
from tests.support.virtual_time import virtual


@pytest.mark.parametrize("earlier", [0, 1])
@pytest.mark.parametrize("simultaneous", [0, 1])
@pytest.mark.parametrize("reaction", ["raises", "ignores", "withdraws"])
@virtual
async def test_loss_masks_no_other_cancellation(earlier, simultaneous, reaction) -> None:
    async def hold() -> None:
        if earlier:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(0)
        with tenure.interrupting(1):
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                if reaction == "raises" or simultaneous:
                    raise
                if reaction == "withdraws":
                    task.uncancel()

    tenure = Tenure()
    task = asyncio.create_task(hold())
    await asyncio.sleep(1)
    tenure.end()
    if simultaneous:
        task.cancel()
    await asyncio.wait([task])
    assert (task.cancelled(), task.cancelling()) == (simultaneous, earlier + simultaneous)
    if not simultaneous:
        assert isinstance(task.exception(), LeaseLost) == (reaction == "raises")


@virtual
async def test_end_notifies_each_waiter_and_each_open_block_once() -> None:
    tenure, notified = Tenure(), []
    waiter = asyncio.create_task(tenure.wait())
    with tenure.on_end(lambda: notified.append("outer")):
        with tenure.on_end(lambda: notified.append("finished")):
            await asyncio.sleep(1)
        with tenure.on_end(lambda: notified.append("inner")):
            assert not waiter.done()
            tenure.end()
            tenure.end()
    await waiter
    assert notified == ["outer", "inner"]


def test_loss_can_be_sent_to_another_process() -> None:
    assert pickle.loads(pickle.dumps(LeaseLost(lease_id=7))).lease_id == 7


@virtual
async def test_loss_does_not_mask_an_exception_from_the_interrupted_block() -> None:
    async def hold() -> None:
        with tenure.interrupting(1):
            try:
                await asyncio.Event().wait()
            finally:
                raise OSError("rollback failed")

    tenure = Tenure()
    asyncio.get_running_loop().call_later(1, tenure.end)
    with pytest.raises(OSError, match="rollback failed"):
        await hold()


@pytest.mark.parametrize("is_own_task", [False, True])
@virtual
async def test_cancellation_without_a_loss_passes_unchanged(is_own_task: bool) -> None:
    async def hold() -> None:
        with Tenure().interrupting(1):
            await awaited

    awaited = asyncio.get_running_loop().create_future()
    task = asyncio.create_task(hold())
    await asyncio.sleep(1)
    (task if is_own_task else awaited).cancel()
    await asyncio.wait([task])
    assert (task.cancelled(), task.cancelling()) == (True, is_own_task)


@pytest.mark.parametrize("seconds", [0, 10])
@virtual
async def test_first_of_raises_at_once_even_if_the_other_returns_too(seconds, monkeypatch) -> None:
    async def fail() -> None:
        await asyncio.sleep(0)
        raise OSError("failed")

    async def wait_in_order(tasks, wait=asyncio.wait, **options):
        done, pending = await wait(tasks, **options)
        return sorted(done, key=tasks.index), pending

    monkeypatch.setattr(asyncio, "wait", wait_in_order)
    with pytest.raises(OSError, match="failed"):
        await asyncio.wait_for(first_of(asyncio.sleep(seconds), fail()), 1)
