"""Divides an import into transactions, such that each list replaces the stored one at once.

A list has one key for each item, so a mixture of two lists would give an item the fields of the one
that had its position before.
"""

from collections.abc import Container, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import batched
from typing import Final, NamedTuple

from pyetcd.base.step_size import StepSize
from pyetcd.client.errors import PermissionDenied
from pyetcd.ctl.v3.arguments import selected
from pyetcd.ctl.v3.connection import ClusterClient, failure
from pyetcd.ctl.v3.output import header_of, quoted
from pyetcd.ctl.v3.stale_keys import StaleKeys
from pyetcd.ctl.v3.transactions import LIMITS, fits, has_room, parts, read_each
from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.kv import KeyValue

_PAGE_LISTS: Final[StepSize] = 100


class Change(NamedTuple):
    """The keys to put, and the stored keys to delete."""

    puts: list[KeyValue]
    stale: list[KeyValue]

    def sent(self) -> list[KeyValue]:
        return [*self.puts, *(KeyValue(kv.key) for kv in self.stale)]


async def find_stale_items(
    cluster: ClusterClient, lists: Sequence[bytes], named: Container[bytes]
) -> StaleKeys:
    """Return the stored keys of these lists that are not `named`, unless they have a lease."""
    keys: set[bytes] = set()
    revision = 0
    for page in batched(lists, _PAGE_LISTS, strict=False):
        folders = (selected(key + b"/", prefix=True) for key in page)
        reads = [rpc.RequestOp(rpc.RangeRequest(*folder, keys_only=True)) for folder in folders]
        response = await cluster.call(rpc.TxnRequest(success=reads), rpc.TxnResponse)
        revision = revision or header_of(response).revision
        for result in response.responses:
            if result.response_range is not None:
                keys |= {kv.key for kv in result.response_range.kvs if kv.key not in named}
    found = await read_each(cluster, [*keys])
    # An empty list is stored in the list's own key, which a permission for its items excludes.
    with suppress(PermissionDenied):
        found |= await read_each(cluster, [key for key in lists if key not in named])
    return StaleKeys([kv for _, kv in sorted(found.items()) if not kv.lease], revision)


def divide(whole: Change, lists: Iterable[bytes], stored: Iterable[bytes]) -> Iterator[Change]:
    """Yield the transactions for a change. Raises Failed if that would split a stored list.

    `stored` has the keys of the file that exist already.
    """
    if fits(whole.sent()):
        yield whole
        return
    changes = {key: Change([], []) for key in sorted(lists, key=lambda key: key + b"/")}
    others: list[KeyValue] = []
    for kv in whole.puts:
        owner = _list_of(kv.key, changes)
        (changes[owner].puts if owner else others).append(kv)
    for kv in whole.stale:
        changes[_list_of(kv.key, changes)].stale.append(kv)
    existing = {_list_of(key, changes) for key in stored}
    # Lists come first, because the conditions on their keys may span others.
    yield from _joined(
        piece for key, change in changes.items() for piece in _pieces(key, change, key in existing)
    )
    yield from (Change(part, []) for part in parts(others))


def _pieces(key: bytes, change: Change, exists: bool) -> list[Change]:
    """Return the change to one list in pieces that each fit one transaction."""
    if fits(change.sent()):
        return [change]
    if exists or any(kv.key != key for kv in change.stale):
        raise failure(
            f"the change to the list {quoted(key)} does not fit one transaction of {LIMITS}",
            hint="nothing was changed; import the list under a new name, or as one value",
        )
    # Until its first item exists, a new list has a gap, so nobody takes it for complete.
    first, *rest = (Change(part, []) for part in parts(change.puts))
    return [*rest, first, Change([], change.stale)]


def _joined(pieces: Iterable[Change]) -> Iterator[Change]:
    """Merge consecutive changes for as long as they fit one transaction."""
    joined, count, size = Change([], []), 0, 0
    for piece in pieces:
        sent = piece.sent()
        added = sum(len(kv.key) + len(kv.value) for kv in sent)
        if count and not has_room(count + len(sent), size + added):
            yield joined
            joined, count, size = Change([], []), 0, 0
        joined.puts.extend(piece.puts)
        joined.stale.extend(piece.stale)
        count, size = count + len(sent), size + added
    if count:
        yield joined


def _list_of(key: bytes, lists: Container[bytes]) -> bytes:
    """Return the list that a key belongs to, or b"" if there is none."""
    while key and key not in lists:
        key = key.rpartition(b"/")[0]
    return key
