"""Reads a large range incrementally at a fixed revision, in one or more passes."""

from collections.abc import Iterable, Iterator
from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.protocol.messages.rpc import RangeRequest, RangeResponse
from pyetcd.v3.store.history import History
from pyetcd.v3.store.keys import Keys
from pyetcd.v3.store.pins import RangePin
from pyetcd.v3.store.ranges import (
    Recorded,
    count_collected,
    count_created,
    find_in_steps,
    is_plain,
    show_in_steps,
)
from pyetcd.v3.store.version import Version

# The number of changes examined per step when counting keys at a past revision (up to 1 ms of work)
_COUNTED_CHANGES: Final[StepSize] = 2000
# The bytes that sorting needs per key, for references in the match list, sorted runs and result
_COLLECTED_BYTES: Final = 32


class LargeRange:
    """The result of a range request, whose versions are retained until `pin` is released.

    A range in key order is read from the store on every pass and needs no extra memory. A sorted or
    filtered range collects references to its versions during the first pass.
    """

    def __init__(
        self,
        request: RangeRequest,
        keys: Keys,
        revision: int,
        history: History,
        pin: RangePin,
    ) -> None:
        """Prepare to read the requested range at `revision`. `pin` must retain that range."""
        self._request = request
        self._keys = keys
        self._range_end = request.range_end or request.key + b"\0"
        self._revision = revision
        self._history = history
        # The history positions of the changes after `revision`. `_count` starts as the current
        # number of keys, and `_count_keys` corrects it by undoing these changes.
        self._start, self._end = history.positions_since(revision + 1)
        self.pin = pin
        # Whether the next pass is the last one, and whether the last pass has started. The last
        # pass unpins keys as it goes.
        self._is_last_pass = self._is_used_up = False
        # The number of keys, and how many of them pass the filters. `_examine` finalizes both.
        self._count = keys.count(request.key, self._range_end)
        self._found = -1
        self._collected: Iterable[list[Version] | None] | None = None
        self.collected_bytes = _COLLECTED_BYTES * count_collected(request, self._count)

    def expect_last_pass(self) -> None:
        """Mark the next call to `responses` as the last, so that sent keys can be unpinned."""
        self._is_last_pass = True

    def responses(self) -> Iterator[RangeResponse | None]:
        """Yield a response with only `count` and `more` set, and then the keys page by page.

        Yields None for a step that produces no output.
        """
        assert not self._is_used_up, "a range is read after its last pass"
        self._is_used_up = self._is_last_pass
        if self._found < 0:
            yield from self._examine()
        pages = self._sent_pages() if self._collected is None else iter(self._collected)
        yield from show_in_steps(self._request, self._count, self._found, pages)

    def _examine(self) -> Iterator[None]:
        request = self._request
        if request.range_end and (request.count_only or is_plain(request)):
            yield from self._count_keys()
            if request.count_only:
                self.pin.release()
            elif 0 < request.limit < self._count:
                yield from self._unpin_after(request.limit)
            self._found = self._count
        else:
            count, found, pages = yield from find_in_steps(request, self._pages())
            self._count, self._found, self._collected = count, found, Recorded(pages)

    def _count_keys(self) -> Iterator[None]:
        history = self._history
        while self._start < self._end and history.discarded_revision <= self._revision:
            end = min(self._start + _COUNTED_CHANGES, self._end)
            self._count -= count_created(self._request, history.at_positions(self._start, end))
            self._start = end
            yield None
        if self._start < self._end:
            # A compaction has discarded the changes to undo, so count the keys one page at a time.
            self._count = 0
            for page in self._pages():
                self._count += len(page)
                yield None

    def _unpin_after(self, count: int) -> Iterator[None]:
        for page in self._pages():
            if count <= len(page):
                self._range_end = self.pin.range_end = page[count - 1].key + b"\0"
                return
            count -= len(page)
            yield None

    def _sent_pages(self) -> Iterator[list[Version]]:
        for page in self._pages():
            yield page
            if page and self._is_used_up:
                # Keep the page's last key pinned, as it may still be buffered in an unsent part.
                self.pin.begin_at(page[-1].key)

    def _pages(self) -> Iterator[list[Version]]:
        return self._keys.pages(self._request.key, self._range_end, self._revision, self.pin.kept)
