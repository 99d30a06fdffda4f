"""Reads keys at any revision that has not been compacted."""

from collections.abc import Iterator
from itertools import chain
from typing import Final

from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.rpc import RangeRequest, RangeResponse, ResponseHeader
from pyetcd.protocol.v3_errors import (
    COMPACTED,
    FUTURE_REVISION,
    RESTORING,
    TOO_LARGE_RANGES,
    V3Error,
)
from pyetcd.server.memory.readers import Pin, with_cleanup
from pyetcd.v3.store.history import History
from pyetcd.v3.store.keys import PAGE_KEYS, Keys
from pyetcd.v3.store.large_range import LargeRange
from pyetcd.v3.store.pins import Pins, RangePin
from pyetcd.v3.store.ranges import count_created, is_plain, read_key, read_range, size_of
from pyetcd.v3.store.version import OVERHEAD_BYTES, Version

# How many bytes a transaction may read on top of one pass over all keys (at most 0.1 s of work)
_READ_AGAIN_BYTES: Final = 32 << 20


class ReadableStore:
    """The part of `Store` that serves range requests."""

    def __init__(self) -> None:
        self.revision = 1
        # The oldest readable revision, or -1 before the first compaction
        self.compact_revision = -1
        # See the invariants of `Store` for what these two sizes measure.
        self.history_size = 0
        self.deleted_size = 0
        self._keys = Keys()
        self._history = History([])
        # The changes of the current request, which have not been added to the history yet
        self._changes: list[Version] = []
        self.pins = Pins()
        # Whether the keys and history were dropped to free memory for an incoming snapshot
        self.is_dropped = False
        self._dropped_count = 0
        self.installs = 0

    def check_not_dropped(self) -> None:
        """Raise V3Error if the keys have been dropped and no snapshot has been installed yet."""
        if self.is_dropped:
            raise V3Error(*RESTORING)

    @property
    def size(self) -> int:
        """The approximate size of all keys and values, without their history."""
        return self._keys.size

    @property
    def keys(self) -> Keys:
        """The key index, for reading only. Installing a snapshot replaces this object."""
        self.check_not_dropped()
        return self._keys

    @property
    def history(self) -> History:
        """The change history, for reading only. Installing a snapshot replaces this object."""
        self.check_not_dropped()
        return self._history

    @property
    def key_count(self) -> int:
        return self._dropped_count if self.is_dropped else len(self._keys)

    @property
    def reader_count(self) -> int:
        """The number of snapshots, scans and ranges that are being read."""
        return len(self.pins)

    @property
    def pinned_size(self) -> int:
        """The size of discarded versions that are still pinned. Not counted in `history_size`."""
        return self.pins.kept.size

    def pin(self, key: bytes, range_end: bytes, revision: int) -> RangePin:
        """Retain a key or range at a revision until the returned pin is released."""
        return self.pins.pin_range(key, range_end, revision, since=revision + 1)

    def pin_all(self) -> Pin:
        """Pin all readable versions. Used to charge a snapshot download for those it retains."""
        return self.pins.pin_range(b"", b"\0", self.revision, since=self.compact_revision)

    def pin_result(self, kvs: list[KeyValue], since: int) -> list[RangePin]:
        """Pin the versions in `kvs`, which were just read at revision `since` or later."""
        first = last = kvs[0].key
        revision = since
        for kv in kvs:
            if kv.key > last:
                last = kv.key
            elif kv.key < first:
                first = kv.key
            revision = max(revision, kv.mod_revision)
        pins = [self.pin(first, last + b"\0", revision)]
        if since < revision == self.revision and first != last:
            # Pin the previous revision too, because a transaction may have read some keys before it
            # wrote them.
            pins.append(self.pin(first, last + b"\0", revision - 1))
        return pins

    def pin_history(self, first: int = -1) -> Pin:
        """Retain the readable revisions from `first` onward until the pin is released.

        Revisions that are already compacted are not retained. If they were, a series of overlapping
        readers could prevent compaction from ever freeing memory.
        """
        return self.pins.pin_history(max(first, self.compact_revision))

    def header(self) -> ResponseHeader:
        return ResponseHeader(0, 0, self.revision)

    def check_revision(self, revision: int) -> None:
        """Raise V3Error if a revision is in the future or has been compacted."""
        if self.is_dropped:
            raise V3Error(*RESTORING)
        if revision > self.revision:
            raise V3Error(*FUTURE_REVISION)
        if 0 < revision < self.compact_revision:
            raise V3Error(*COMPACTED)

    def changes_since(self, revision: int, limit: int) -> list[Version] | None:
        """Return the changes after `revision`, or None if they are compacted or exceed `limit`."""
        first = revision + 1
        if first < self.compact_revision or self.history.count_since(first) > limit:
            return None
        return [*self._history.between(first, self.revision)]

    def count_changes(self, revision: int) -> int:
        return self._history.count_since(revision) - self._history.count_since(revision + 1)

    def range(self, request: RangeRequest) -> RangeResponse:
        """Read a key or a range. Raises V3Error if the requested revision is not readable."""
        self.check_revision(request.revision)
        return self._range(request)

    def range_in_steps(self, request: RangeRequest) -> LargeRange | None:
        """Start reading a large range, or return None if it is small enough for `range`.

        Raises V3Error if the requested revision is not readable.
        """
        if not (request.range_end or request.revision):
            return None  # the usual case
        self.check_revision(request.revision)
        return self._range_in_steps(request)

    def check_ranges(self, requests: list[RangeRequest], *, at_once: bool) -> Iterator[None]:
        """Raise V3Error if a transaction with these ranges would stall other requests.

        A transaction may read up to the size of the store plus `_READ_AGAIN_BYTES`. If `at_once` is
        true, keys that are examined but not returned also count towards this limit. In the rare
        case that the check takes a long time, this method yields between steps.
        """
        if len(requests) <= 1:
            return
        self.check_not_dropped()
        # Skip reads at compacted revisions, which will be rejected anyway if their branch runs.
        requests = [
            candidate
            for candidate in requests
            if not 0 < candidate.revision < self.compact_revision
        ]
        allowed = self.size + _READ_AGAIN_BYTES
        if at_once:
            for request in requests:
                limit = allowed // OVERHEAD_BYTES + 1
                allowed -= OVERHEAD_BYTES * self._count_examined(request, limit)
                if allowed < 0:
                    raise V3Error(*TOO_LARGE_RANGES)
        if sum([self._largest_size(request) for request in requests]) <= allowed:
            return  # Even the upper bound fits.
        overhead = 0 if at_once else OVERHEAD_BYTES
        for request in requests:
            if 0 < request.revision < self.compact_revision:
                continue  # The revision was compacted during the earlier steps.
            steps = self._range_in_steps(request)
            responses: Iterator[RangeResponse | None]
            if steps is None:
                responses = iter([self._range(request)])
            else:
                responses = with_cleanup(steps.responses(), steps.pin.release)
            for response in responses:
                if response is not None:
                    allowed -= sum([overhead + size_of(kv) for kv in response.kvs])
                    if allowed < 0:
                        if steps is not None:
                            steps.pin.release()  # The traceback would keep `responses` alive.
                        raise V3Error(*TOO_LARGE_RANGES)
                if steps is not None:
                    yield

    def _largest_size(self, request: RangeRequest) -> int:
        """Return an upper bound on the size of a read's result."""
        if request.revision:
            return self.size + self.history_size
        if request.range_end:
            return self.size
        version = self._keys.get(request.key)
        return 0 if version is None else version.size

    def _count_examined(self, request: RangeRequest, limit: int) -> int:
        """Estimate how many versions a read examines. For a single key, stop at `limit`."""
        is_past = 0 < request.revision < self.revision
        if not request.range_end:
            newest = self._keys.newest(request.key) if is_past else None
            return 1 if newest is None else newest.count_since(request.revision, limit)
        count = 0
        if not request.count_only:
            count = self._keys.count(request.key, request.range_end)
            if is_plain(request) and request.limit > 0:
                count = min(count, request.limit)
        if is_past:
            count += self._history.count_since(request.revision + 1) + self._keys.deleted_count
        return count

    def _range_in_steps(self, request: RangeRequest) -> LargeRange | None:
        if self._count_examined(request, PAGE_KEYS + 1) <= PAGE_KEYS:
            return None
        revision = request.revision if request.revision > 0 else self.revision
        pin = self.pin(request.key, request.range_end, revision)
        return LargeRange(request, self._keys, revision, self._history, pin)

    def _range(self, request: RangeRequest) -> RangeResponse:
        revision = request.revision if 0 < request.revision < self.revision else None
        if request.range_end:
            response = read_range(self._keys, request, revision, self._count(request, revision))
        else:
            response = read_key(self._keys, request, revision)
        response.header = self.header()
        return response

    def _count(self, request: RangeRequest, revision: int | None) -> int:
        """Count the keys in a range at `revision`, or at the current revision if that is None."""
        count = self._keys.count(request.key, request.range_end)
        if revision is None:
            return count
        changes = self._history.between(revision + 1, self.revision)
        request_so_far = History([])
        request_so_far.add(self._changes)
        running = request_so_far.between(revision + 1, self.revision)
        return count - count_created(request, chain(changes, running))
