"""How the loss of a lease or lock interrupts the block that relies on it."""

import asyncio

import pytest

from pyetcd.client import LeaseLost
from pyetcd.client.v3.tenure import Tenure
from tests.support.virtual_time import virtual


@pytest.mark.parametrize("is_cancelled", [False, True])
@virtual
async def test_loss_does_not_mask_a_simultaneous_cancellation(is_cancelled: bool) -> None:
    async def hold() -> None:
        with tenure.interrupting(1):
            await asyncio.Event().wait()

    tenure = Tenure()
    task = asyncio.create_task(hold())
    await asyncio.sleep(1)
    tenure.end()
    if is_cancelled:
        task.cancel()
    with pytest.raises(asyncio.CancelledError if is_cancelled else LeaseLost):
        await task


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
