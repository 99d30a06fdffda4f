"""Waits for the deletion of a key, on behalf of locks and registrations."""

from collections.abc import Callable
from contextlib import closing, suppress
from typing import Final

from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.watch_connection import Compacted, WatchConnection
from pyetcd.client.v3.wire import Key, KeyValue, range_of

# Marks a client's watch on its own key, so that the test fixtures can tell it from the program's
OWN_KEY_WATCH_ID: Final = 0x6C6F636B << 32


async def watch_for_deletion(
    gateway: GatewayClient,
    key: Key,
    after: int,
    *,
    is_own: bool,
    is_lost: Callable[[KeyValue], bool] = lambda _: False,
) -> bool:
    """Return True when a key is deleted after a revision, or False if that may have been missed.

    A put counts as a deletion if `is_lost` returns True for it.

    Raises Refused if the watch is rejected, and Unavailable if it cannot be opened.
    """
    watch_id = OWN_KEY_WATCH_ID if is_own else 0
    connection = WatchConnection(gateway, range_of(key, False), after=after, watch_id=watch_id)
    with closing(connection), suppress(Compacted):
        await connection.open()
        while True:
            for event in (await connection.next()).events:
                if event.is_deletion or is_lost(event.kv):
                    return True
    return False
