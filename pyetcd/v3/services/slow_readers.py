"""Keeps a slow client from holding more old versions than the history's budget allows.

A large response refers to versions until its client has read them, which can take for ever. So it
keeps the history, where the budget counts them, and fails when that memory is needed for writes.
"""

from collections.abc import Iterator

from pyetcd.server.apply import ApiState
from pyetcd.server.readers import PastReader
from pyetcd.v3.messages import Message, Parts
from pyetcd.v3.store import Store
from pyetcd.v3.transport.call import Call


def keep_history_for(call: Call, store: Store | ApiState) -> PastReader:
    """Keep old versions until the result is released, but fail the call if they take too much."""

    def interrupt(reason: str) -> None:
        if not call.is_closed:
            call.give_up(reason)

    return store.add_reader(interrupt)


def with_history(response: Parts, call: Call, store: Store) -> Parts:
    """Return a response that calls `keep_history_for` until it is drawn completely, or dropped."""
    return Parts(response.name, _then_release(response.parts, keep_history_for(call, store)))


def _then_release(parts: Iterator[Message | None], reader: PastReader) -> Iterator[Message | None]:
    yield from parts
    reader.release()
