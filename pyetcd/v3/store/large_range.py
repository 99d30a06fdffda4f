"""Reads a large range in steps, at a fixed revision and as often as needed."""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from pyetcd.step_size import StepSize
from pyetcd.v3.messages.rpc import RangeRequest, RangeResponse
from pyetcd.v3.store.keys import Keys
from pyetcd.v3.store.ranges import (
    Recorded,
    count_collected,
    count_created,
    find_in_steps,
    is_plain,
    show_in_steps,
)
from pyetcd.v3.store.readers import Reader
from pyetcd.v3.store.version import Version

# The changes that are examined at once to count the keys of the past: at most a millisecond of work
_COUNTED_CHANGES: Final[StepSize] = 2000
# What sorting needs for each key: references in the matches, in the sorted runs and in the result
_COLLECTED_BYTES: Final = 32


class LargeRange:
    """The result of a range request. The store keeps old versions while this object exists.

    A range in the order of the keys is read from the store in each pass, so it takes no memory.
    Others collect references to their versions in the first pass.
    """

    def __init__(
        self,
        request: RangeRequest,
        keys: Keys,
        revision: int,
        later_changes: Iterator[Version],
        reader: Reader,
    ) -> None:
        """`later_changes` lead from `revision` to the current content of `keys`."""
        self._request = request
        self._keys = keys
        self._range_end = request.range_end or request.key + b"\0"
        self._revision = revision
        self._later_changes = later_changes
        self._reader = reader
        # The number of keys, and of those that pass the filters; final after `_examine`
        self._count = keys.count(request.key, self._range_end)
        self._found = -1
        self._collected: Iterable[list[Version] | None] | None = None
        self.collected_bytes = _COLLECTED_BYTES * count_collected(request, self._count)

    def responses(self) -> Iterator[RangeResponse | None]:
        """Yield a response with all fields except header and keys, then some with keys.

        None stands for a step without a result.
        """
        if self._found < 0:
            yield from self._examine()
        pages = self._pages() if self._collected is None else iter(self._collected)
        yield from show_in_steps(self._request, self._count, self._found, pages)

    def _examine(self) -> Iterator[None]:
        request = self._request
        if request.range_end and (request.count_only or is_plain(request)):
            while some := [*islice(self._later_changes, _COUNTED_CHANGES)]:
                self._count -= count_created(request, some)
                yield None
            self._found = self._count
        else:
            count, found, pages = yield from find_in_steps(request, self._pages())
            self._count, self._found, self._collected = count, found, Recorded(pages)
            self._reader.release()  # What was found is kept without it.

    def _pages(self) -> Iterator[list[Version]]:
        return self._keys.pages(self._request.key, self._range_end, self._revision)
