"""Selects the events that a watch receives, and encodes the responses that carry them."""

from collections.abc import Iterator
from functools import partial
from typing import Final

from pyetcd.protocol.messages import Encoded, Message, Parts
from pyetcd.protocol.messages.rpc import (
    FilterType,
    ResponseHeader,
    WatchCreateRequest,
    WatchResponse,
)
from pyetcd.v3.services.pagination import listing, paged_listing
from pyetcd.v3.services.service import Service
from pyetcd.v3.store import KeyChange, KeyChanges
from pyetcd.v3.store.keys import PAGE_KEYS
from pyetcd.v3.store.watch import CollectedChanges

# As in etcd, a watch with `fragment` set splits any response that exceeds the maximum request size
# by at least this many bytes.
_FRAGMENT_OVERHEAD_BYTES: Final = 512 * 1024


class SharedResponses:
    """Caches encoded responses, so that same-ID watches on different streams can share them."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._server = service.server
        # The most recent batch of changes, and the cached responses for it
        self._changes: list[KeyChange] = []
        self._revision = 0
        self._term = 0
        self._responses: dict[int, Encoded] = {}

    def get(
        self, watch_id: int, revision: int, changes: list[KeyChange], *, with_prev_kv: bool
    ) -> Encoded:
        """Return the encoded response for a watch's changes up to `revision`.

        Clients resume after the header's revision, so a higher one could make them miss events.
        """
        # A watch can start at a past revision, and Patroni rejects events with an outdated term.
        term = self._server.term
        if changes is not self._changes or revision != self._revision or term != self._term:
            self._changes, self._revision, self._term, self._responses = changes, revision, term, {}
        # An int key is cheaper than a tuple, which matters when there are thousands of watches.
        key = 2 * watch_id + with_prev_kv
        response = self._responses.get(key)
        if response is None:
            head = WatchResponse(self._service.header_at(revision), watch_id).encode()
            events = [change.encode(with_prev_kv=with_prev_kv) for change in changes]
            response = Encoded(b"".join([head, *events]))
            self._responses[key] = response
        return response


class _Pages:
    """Expands collected changes one page at a time, as often as they are read."""

    def __init__(self, changes: CollectedChanges) -> None:
        self._changes = changes

    def __iter__(self) -> Iterator[list[KeyChange]]:
        for start in range(0, len(self._changes), PAGE_KEYS):
            yield [*self._changes.part(start, start + PAGE_KEYS)]


def _part(changes: KeyChanges, start: int, end: int) -> KeyChanges:
    return changes[start:end] if isinstance(changes, list) else changes.part(start, end)


class Events:
    """Filters and encodes events according to the options of one watch."""

    def __init__(self, watch_id: int, request: WatchCreateRequest, max_request_bytes: int) -> None:
        self._id = watch_id
        self.with_prev_kv = request.prev_kv
        self.have_puts = FilterType.NOPUT not in request.filters
        self.have_deletions = FilterType.NODELETE not in request.filters
        self.are_filtered = not (self.have_puts and self.have_deletions)
        # The size at which a response is split into fragments, or 0 if it never is
        self._fragment_bytes = 0
        if request.fragment:
            self._fragment_bytes = max_request_bytes + _FRAGMENT_OVERHEAD_BYTES

    def select(self, changes: list[KeyChange]) -> list[KeyChange]:
        """Return the changes that pass the filters, or `changes` itself (not a copy) if all do."""
        kept = [change for change in changes if self._passes(change)]
        return kept if len(kept) < len(changes) else changes

    def _passes(self, change: KeyChange) -> bool:
        return self.have_deletions if change.is_deletion else self.have_puts

    def are_large(self, changes: list[KeyChange], limit: int) -> bool:
        """Return whether the changes exceed one page of keys or `limit` bytes."""
        if len(changes) > PAGE_KEYS:
            return True
        size = 0
        for change in changes:
            size += self._size_of(change)
        return size > limit

    def large_response(self, header: ResponseHeader, changes: KeyChanges) -> Parts:
        """Return the changes as one response, or as fragments if the watch has `fragment` set."""
        if self._fragment_bytes:
            return Parts("", partial(self._fragments, header, changes))
        return self._in_parts(WatchResponse(header, self._id), changes)

    def _in_parts(self, first: WatchResponse, changes: KeyChanges) -> Parts:
        if isinstance(changes, list):
            return listing("events", first, changes, self._size_of, self._part_with)
        return paged_listing("events", first, _Pages(changes), self._size_of, self._part_with)

    def _part_with(self, changes: list[KeyChange]) -> Message:
        # Avoid `KeyChange.encode`, which would cache a copy of each value for the whole transfer.
        return WatchResponse(
            events=[change.event(with_prev_kv=self.with_prev_kv) for change in changes]
        )

    def _size_of(self, change: KeyChange) -> int:
        return change.size if self.with_prev_kv else len(change.kv.key) + len(change.kv.value)

    def _fragments(self, header: ResponseHeader, changes: KeyChanges) -> Iterator[Parts | None]:
        """Yield the changes as several responses, with `fragment` set on all but the last.

        Also yields None after each page of changes, to end the step.
        """
        start = size = 0
        for at, change in enumerate(changes):
            event_size = self._part_with([change]).encoded_size()
            size += event_size
            if size >= self._fragment_bytes and at > start:
                first = WatchResponse(header, self._id, fragment=True)
                yield self._in_parts(first, _part(changes, start, at))
                start, size = at, event_size
            if at % PAGE_KEYS == PAGE_KEYS - 1:
                yield None
        yield self._in_parts(WatchResponse(header, self._id), _part(changes, start, len(changes)))
