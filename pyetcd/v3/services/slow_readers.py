"""Pins the old versions that a large response refers to, until the client has read them.

The pins count towards the history budget. If writes have to wait too long for that memory, the
response is aborted.
"""

from pyetcd.protocol.messages import Parts
from pyetcd.server.memory.readers import Pin, must_give_way
from pyetcd.v3.store import Store
from pyetcd.v3.store.large_range import LargeRange
from pyetcd.v3.transport.call import Call


def pin_response(response: Parts, since: int, call: Call, store: Store) -> None:
    """Pin the versions in a response that was read at revision `since` or later."""
    pins = [store.pin_history()] if response.sources is None else []
    for source in response.sources or []:
        pins += [source.pin] if isinstance(source, LargeRange) else store.pin_result(source, since)
    response.pins = abort_under_pressure(call, pins)


def pin_events(key: bytes, range_end: bytes, revision: int, call: Call, store: Store) -> list[Pin]:
    """Pin the versions needed to send the events in a key range at `revision`.

    Later changes, which the watch also needs, are retained only until memory runs short.
    """
    pins: list[Pin] = [store.pin(key, range_end, at) for at in (revision - 1, revision)]
    return [store.pin_history(revision).release_under_pressure(), *abort_under_pressure(call, pins)]


def abort_under_pressure(call: Call, pins: list[Pin]) -> list[Pin]:
    """Make `call` fail if one of its pins holds up writes for too long, and return the pins."""

    def interrupt(reason: str, seconds: float) -> None:
        if not call.is_closed and must_give_way(seconds, is_stalled=call.is_stalled):
            call.give_up(reason)

    for pin in pins:
        pin.interrupt = interrupt
    return pins
