"""Prevents a slow client from retaining more old versions than the history budget allows.

A large response holds on to old versions until the client has read them, which may never happen.
The response therefore pins those versions in the store, so that they count towards the budget. If
writes have to wait too long for that memory, the response is aborted.
"""

from collections.abc import Sequence
from functools import partial
from weakref import ref

from pyetcd.server.apply import ApiState
from pyetcd.server.readers import PastReader, must_give_way
from pyetcd.v3.messages import Parts
from pyetcd.v3.store import FrozenStore, Store
from pyetcd.v3.store.large_range import LargeRange
from pyetcd.v3.store.pins import Pin
from pyetcd.v3.transport.call import Call


def keep_history_for(call: Call, store: ApiState) -> PastReader:
    """Register a reader that retains old versions. The call fails if the reader blocks writes."""
    return store.add_reader(partial(_interrupt, call))


def keep_versions_of(response: Parts, since: int, call: Call, store: Store) -> Sequence[PastReader]:
    """Pin the versions in a response that was read at revision `since` or later."""
    if response.sources is None:
        return [store.add_reader(partial(_interrupt, call))]
    pins: list[Pin] = []
    for source in response.sources:
        pins += [source.pin] if isinstance(source, LargeRange) else store.pin_result(source, since)
    return _interruptible(pins, call)


def keep_snapshot(frozen: FrozenStore, call: Call, store: Store) -> Sequence[PastReader]:
    """Pin the versions of a newly frozen store, so that they outlive `frozen.release()`."""
    frozen.on_interrupt(partial(_interrupt, call))
    return [frozen, *_interruptible([store.pin_all()], call)]


def keep_events(
    key: bytes, range_end: bytes, revision: int, call: Call, store: Store
) -> Sequence[PastReader]:
    """Pin the versions needed to send the events in a key range at `revision`.

    Later changes, which the watch also needs, are retained only until memory runs short.
    """
    later = store.keep_history(revision)
    weak = ref(later)
    later.on_interrupt(lambda _reason, _seconds: _release(weak()))
    pins = [store.pin(key, range_end, at) for at in (revision - 1, revision)]
    return [later, *_interruptible(pins, call)]


def _release(reader: PastReader | None) -> None:
    if reader is not None:
        reader.release()


def _interruptible(pins: list[Pin], call: Call) -> list[Pin]:
    interrupt = partial(_interrupt, call)
    for pin in pins:
        pin.on_interrupt(interrupt)
    return pins


def _interrupt(call: Call, reason: str, seconds: float) -> None:
    if not call.is_closed and must_give_way(seconds, is_stalled=call.is_stalled):
        call.give_up(reason)
