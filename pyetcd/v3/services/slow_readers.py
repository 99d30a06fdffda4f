"""Keeps a slow client from holding more old versions than the history's budget allows.

A large response refers to versions until its client has read them, which can take for ever. So it
keeps the history, where the budget counts them, and fails if it holds up writes for too long.
"""

from functools import partial

from pyetcd.server.apply import ApiState
from pyetcd.server.readers import PastReader, must_give_way
from pyetcd.v3.store import Store
from pyetcd.v3.transport.call import Call


def keep_history_for(call: Call, store: ApiState) -> PastReader:
    """Keep old versions until the result is released, but fail the call if they take too much."""
    return store.add_reader(partial(_interrupt, call))


def keep_history_since(revision: int, call: Call, store: Store) -> PastReader:
    """Like `keep_history_for`, for a response that shows nothing before a revision."""
    reader = store.keep_history(revision)
    reader.on_interrupt(partial(_interrupt, call))
    return reader


def _interrupt(call: Call, reason: str, seconds: float) -> None:
    if not call.is_closed and must_give_way(seconds, is_stalled=call.is_stalled):
        call.give_up(reason)
