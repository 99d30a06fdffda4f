"""`lock --once-for` records a period only for a program that has succeeded under the lock."""

from contextlib import suppress
from itertools import product

import pytest

from pyetcd.client import AsyncClient, LeaseLost
from pyetcd.ctl.v3.once import run_once
from tests.pyetcd.other_writes import write_all

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]


@pytest.mark.parametrize("recorded", [None, b"1", b"2", b"22"])
async def test_period_is_skipped_and_recorded_only_after_a_success(etcd, recorded):
    async def attempt(code, writes):
        async def program():
            # This blocks the loop, so the holder cannot notice.
            write_all(etcd.client, lock.key, *writes)
            return code

        result = "lost"
        with suppress(LeaseLost):
            async with client.lock("job") as lock:
                result = await run_once(client._gateway, "job", "2", lock, program)
        done = etcd.client.get("job.done")
        return result, done and done.value

    async with AsyncClient(etcd.url) as client:
        for code, writes in product((0, 7, -9), ([], [None], [None, b"recreated"])):
            write_all(etcd.client, "job.done", recorded)
            is_done = recorded == b"2" or not (code or writes)
            expected = (0, b"2") if is_done else (code or "lost", recorded)
            assert await attempt(code, writes) == expected, (code, writes)
