"""Keeps a slow client from holding more old versions than the history's budget allows.

A large response refers to versions until its client has read them, which can take for ever. So it
keeps the history, where the budget counts them, and fails when that memory is needed for writes.
"""

from collections.abc import Iterator

from pyetcd.v3.messages import Message, Parts
from pyetcd.v3.store import Store
from pyetcd.v3.store.readers import Reader
from pyetcd.v3.transport.call import Call


def keep_history_for(call: Call, store: Store) -> Reader:
    """Keep old versions until the result is released, but fail the call if they take too much."""

    def interrupt() -> None:
        if not call.is_closed:
            call.give_up("keeps more history in memory than --quota-backend-bytes allows")

    reader = store.keep_history()
    reader.on_interrupt(interrupt)
    return reader


def with_history(response: Parts, call: Call, store: Store) -> Parts:
    """Return a response that calls `keep_history_for` until it is drawn completely, or dropped."""
    return Parts(response.name, _then_release(response.parts, keep_history_for(call, store)))


def _then_release(parts: Iterator[Message | None], reader: Reader) -> Iterator[Message | None]:
    yield from parts
    reader.release()
