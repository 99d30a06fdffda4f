"""Implements `lock --once-for`, which runs a program once per period among several machines.

A lock alone only makes the machines take turns. The holder therefore records each success in a key,
and its successors skip a period that is recorded there.
"""

from collections.abc import Awaitable, Callable

from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.kv import execute
from pyetcd.client.v3.lease import LeaseLost
from pyetcd.client.v3.lock import Lock
from pyetcd.client.v3.wire import Compare, Put, Txn


async def run_once(
    gateway: GatewayClient, name: str, period: str, lock: Lock, run: Callable[[], Awaitable[int]]
) -> int:
    """Return the exit code of `run`, or 0 without calling it if it has succeeded for `period`."""
    # A key under NAME/ would count as a holder of the lock.
    key = f"{name}.done"
    is_done = Txn([Compare(key, "value", "==", period)], [])
    if (await gateway.until_answered(lambda: execute(gateway, is_done))).succeeded:
        return 0
    code = await run()
    if code == 0 and lock.is_held:
        record = Txn([lock.condition], [Put(key, period)])
        if not (
            await gateway.until_answered(lambda: execute(gateway, record, idempotent=True))
        ).succeeded:
            raise LeaseLost(lock.lease.id)
    return code
