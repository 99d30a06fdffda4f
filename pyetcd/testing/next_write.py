"""Injects a fault into the next v3 write."""

import asyncio
import warnings
from collections.abc import Iterable
from functools import partial
from typing import Any, Final, Literal, NamedTuple, TypeAlias, cast, get_args

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.parts import release_pins
from pyetcd.protocol.messages.rpc import RequestOp
from pyetcd.protocol.v3_errors import RESOURCE_EXHAUSTED, TIMED_OUT, V3Error
from pyetcd.testing.taps import InterceptedCall
from pyetcd.v3.transport.call import Call, Methods, UnaryMethod

Fault: TypeAlias = Literal["lost", "refused", "late"]

WRITES: Final = ("KV.Put", "KV.DeleteRange", "KV.Txn")


class Plan(NamedTuple):
    """A fault to inject into the next write, optionally restricted to a key or prefix."""

    fault: Fault
    # The key or prefix, or b"" to match all keys
    key: bytes
    is_prefix: bool
    delay_seconds: float

    def matches(self, key: bytes) -> bool:
        return key.startswith(self.key) if self.is_prefix else self.key in (b"", key)

    async def disturb_answer(self) -> None:
        """Delay the response for a "late" fault, or raise EOFError to drop it for a "lost" one."""
        if self.fault == "lost":
            raise EOFError
        await asyncio.sleep(self.delay_seconds)


class NextWrite:
    """Forwards calls to a server's methods, injecting the planned fault into one of them."""

    def __init__(self) -> None:
        self._plan: Plan | None = None

    def plan(self, fault: Fault, key: str, delay_seconds: float, *, is_prefix: bool) -> None:
        """Plan a fault for the next matching write; see `Server.disturb_next_write`."""
        if fault not in get_args(Fault):
            raise ValueError(f"unknown fault {fault!r}; use {', '.join(get_args(Fault))}")
        self._plan = Plan(fault, key.encode(errors="surrogateescape"), is_prefix, delay_seconds)

    def forget(self) -> None:
        self._plan = None

    def warn_if_unused(self) -> None:
        """Discard a plan that no write matched, and warn that the fault was never exercised."""
        plan, self._plan = self._plan, None
        if plan is None:
            return
        key = plan.key.decode(errors="surrogateescape")
        if not key:
            cause = "there was no later write through the v3 API"
        elif plan.is_prefix:
            cause = f"no later write had a key that starts with {key!r}"
        else:
            cause = f"no later write had exactly the key {key!r}; pass prefix=True for a prefix"
        text = f"disturb_next_write({plan.fault!r}) had no effect: {cause}"
        warnings.warn(text, RuntimeWarning, stacklevel=2)

    def take(self, request: Any) -> Plan | None:
        """If `request` matches the plan, clear the plan and return it. Otherwise, return None."""
        plan = self._plan
        if plan is None or not any(map(plan.matches, _written(request))):
            return None
        self._plan = None
        return plan

    def wrap(self, methods: Methods) -> Methods:
        """Return `methods` with the write methods wrapped for fault injection."""
        writes = {name: cast("UnaryMethod", methods[name]) for name in WRITES}
        return methods | {name: partial(self._call, write) for name, write in writes.items()}

    def _call(self, method: UnaryMethod, request: Any, call: Call) -> None:
        plan = self.take(request)
        if plan is not None and plan.fault == "refused":
            raise V3Error(RESOURCE_EXHAUSTED, "etcdserver: too many requests")
        method(request, InterceptedCall(call, partial(_disturb, call, plan)) if plan else call)


def _disturb(call: Call, plan: Plan, response: Message) -> None:
    """Delay a response, or replace it with a timeout error."""
    if plan.fault == "lost":
        release_pins(response)
        call.fail(V3Error(*TIMED_OUT))
    else:
        asyncio.get_running_loop().call_later(plan.delay_seconds, call.answer, response)


def _written(request: Any) -> Iterable[bytes]:
    """Yield the keys that a request may set or delete. For a range, yield only the start key."""
    if not hasattr(request, "success"):
        yield request.key
        return
    operations: list[RequestOp] = [*request.success, *request.failure]
    for operation in operations:
        change = operation.request_put or operation.request_delete_range or operation.request_txn
        if change is not None:
            yield from _written(change)
