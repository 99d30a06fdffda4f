"""Selects the events that a watch receives, and encodes the responses that carry them."""

from collections.abc import Iterator
from itertools import chain
from typing import Final

from pyetcd.v3.messages import Encoded, Message, Parts
from pyetcd.v3.messages.rpc import (
    FilterType,
    ResponseHeader,
    WatchCreateRequest,
    WatchResponse,
)
from pyetcd.v3.services.pagination import is_large
from pyetcd.v3.services.service import Service
from pyetcd.v3.store import Change
from pyetcd.v3.store.keys import PAGE_KEYS
from pyetcd.v3.store.ranges import in_pages

# With `fragment`, larger responses are split; as in etcd, this exceeds the largest request.
_FRAGMENT_OVERHEAD_BYTES: Final = 512 * 1024


class SharedResponses:
    """Encodes the response to a change only once for all watches that have the same ID."""

    def __init__(self, service: Service) -> None:
        self._service = service
        # The newest changes, and the responses with them
        self._changes: list[Change] = []
        self._revision = 0
        self._responses: dict[int, Encoded] = {}

    def header_at(self, revision: int) -> ResponseHeader:
        """Return the header for a watch that has all events up to `revision`.

        Clients resume after the revision in a header, so it must not be ahead of the events.
        """
        header = self._service.header()
        header.revision = revision
        return header

    def get(
        self, watch_id: int, revision: int, changes: list[Change], *, with_prev_kv: bool
    ) -> Encoded:
        """Return the response that tells a watch of its changes up to `revision`."""
        if changes is not self._changes or revision != self._revision:
            self._changes, self._revision, self._responses = changes, revision, {}
        # A number, because thousands of watches look for the same response.
        key = 2 * watch_id + with_prev_kv
        response = self._responses.get(key)
        if response is None:
            head = WatchResponse(self.header_at(revision), watch_id).encode()
            events = [change.encode(with_prev_kv=with_prev_kv) for change in changes]
            response = Encoded(b"".join([head, *events]))
            self._responses[key] = response
        return response


class Events:
    """The options of one watch that concern its events."""

    def __init__(self, watch_id: int, request: WatchCreateRequest, max_request_bytes: int) -> None:
        self._id = watch_id
        self.with_prev_kv = request.prev_kv
        self._have_puts = FilterType.NOPUT not in request.filters
        self._have_deletions = FilterType.NODELETE not in request.filters
        self.are_filtered = not (self._have_puts and self._have_deletions)
        # The size at which a response is split; 0 for never
        self._fragment_bytes = 0
        if request.fragment:
            self._fragment_bytes = max_request_bytes + _FRAGMENT_OVERHEAD_BYTES

    def select(self, changes: list[Change]) -> list[Change]:
        """Return the changes that pass the filters. Other watches can share the list."""
        kept = [it for it in changes if self._passes(it)]
        return kept if len(kept) < len(changes) else changes

    def _passes(self, change: Change) -> bool:
        return self._have_deletions if change.is_deletion else self._have_puts

    def are_large(self, changes: list[Change]) -> bool:
        """Tell whether a response with these changes should be encoded in steps."""
        return is_large([it.kv for it in changes]) or (
            self.with_prev_kv and is_large([it.prev_kv for it in changes if it.prev_kv])
        )

    def large_responses(
        self, header: ResponseHeader, changes: list[Change]
    ) -> Iterator[Message | None]:
        """Return one response with the changes, or its fragments if the watch asks for them."""
        if self._fragment_bytes:
            return self._fragments(header, changes)
        parts = map(self._encode, in_pages(changes, _size_of))
        return iter([Parts("events", chain([WatchResponse(header, self._id)], parts))])

    def _encode(self, changes: list[Change]) -> Message:
        if len(changes) == 1:
            # A large value. Not encoded yet, so that a response that waits holds no copy of it.
            return WatchResponse(events=[changes[0].event(with_prev_kv=self.with_prev_kv)])
        return Encoded(b"".join([it.encode(with_prev_kv=self.with_prev_kv) for it in changes]))

    def _fragments(self, header: ResponseHeader, changes: list[Change]) -> Iterator[Encoded | None]:
        """Yield several responses with the changes; the last one is without `fragment`.

        Yields None after each page of changes without a response.
        """
        head = WatchResponse(header, self._id, fragment=True).encode()
        events: list[bytes] = []
        size = 0
        for number, change in enumerate(changes, 1):
            event = change.encode(with_prev_kv=self.with_prev_kv)
            size += len(event)
            if size >= self._fragment_bytes and events:
                yield Encoded(b"".join([head, *events]))
                events, size = [], len(event)
            events.append(event)
            if number % PAGE_KEYS == 0:
                yield None
        head = WatchResponse(header, self._id).encode()
        yield Encoded(b"".join([head, *events]))


def _size_of(change: Change) -> int:
    return change.size
