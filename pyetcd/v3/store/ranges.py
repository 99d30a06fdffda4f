"""Evaluates range requests: selection, sorting, filters and limit."""

from collections.abc import Callable, Iterable, Iterator
from heapq import merge, nlargest, nsmallest
from itertools import chain, islice
from operator import attrgetter
from typing import Any, Final, TypeAlias

from pyetcd.base.scheduler import Steps
from pyetcd.base.step_size import StepSize
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.rpc import RangeRequest, RangeResponse, SortOrder, SortTarget
from pyetcd.v3.store.keys import PAGE_KEYS, Keys, is_between
from pyetcd.v3.store.version import Version, without_value

_SORT_KEYS: Final = {
    int(SortTarget.KEY): attrgetter("key"),
    int(SortTarget.VERSION): attrgetter("version"),
    int(SortTarget.CREATE): attrgetter("create_revision"),
    int(SortTarget.MOD): attrgetter("mod_revision"),
    int(SortTarget.VALUE): attrgetter("value"),
}

# Plain integers, because looking up an enum member takes longer than comparing with it.
_DESCEND: Final = int(SortOrder.DESCEND)
_BY_KEY: Final = int(SortTarget.KEY)

# The keys of a response, page by page. None marks a step that produces no output.
Pages: TypeAlias = Iterator[list[Version] | None]

# The number of items sorted per step
_RUN: Final[StepSize] = 1_000
# The maximum size of the keys and values in one page (about 0.1 ms of work)
PAGE_BYTES: Final[StepSize] = 1 << 18


def read_key(keys: Keys, request: RangeRequest, revision: int | None) -> RangeResponse:
    """Read a key at a past revision, or its current version if `revision` is None."""
    version = keys.get(request.key) if revision is None else keys.get_at(request.key, revision)
    if version is None:
        return RangeResponse()
    if request.count_only or not _passes(request, version):
        return RangeResponse(count=1)
    return RangeResponse(None, visible(request, [version]), False, 1)


def read_range(
    keys: Keys, request: RangeRequest, revision: int | None, count: int
) -> RangeResponse:
    """Read a range that contains `count` keys at the given revision."""
    if request.count_only:
        return RangeResponse(count=count)
    plain = is_plain(request)
    # In the common case, read only the keys that will be returned, however large the range is.
    limit = request.limit if plain and request.limit > 0 else count
    if revision is None:
        versions = keys.select(request.key, request.range_end, limit)
    else:
        pages = keys.pages(request.key, request.range_end, revision)
        versions = [*islice(chain.from_iterable(pages), limit)]
    found = count
    if not plain:
        versions = [version for version in versions if _passes(request, version)]
        found = len(versions)
        versions = _sort(request, versions)
    return RangeResponse(None, visible(request, versions), 0 < request.limit < found, count)


def visible(request: RangeRequest, versions: list[Version]) -> list[KeyValue]:
    """Return the key-value pairs for a response, omitting the values if `keys_only` is set."""
    if not request.keys_only:
        return [*versions]
    return [without_value(version) for version in versions]


def is_plain(request: RangeRequest) -> bool:
    """Return whether the request has neither filters nor a custom sort order."""
    return not _is_filtered(request) and not _is_sorted(request)


def _is_filtered(request: RangeRequest) -> bool:
    return (
        request.min_mod_revision != 0
        or request.max_mod_revision != 0
        or request.min_create_revision != 0
        or request.max_create_revision != 0
    )


def _passes(request: RangeRequest, version: Version) -> bool:
    """Return whether a version passes the revision filters. A bound of 0 is ignored."""
    created, modified = version.create_revision, version.mod_revision
    return (
        request.min_mod_revision <= modified
        and request.min_create_revision <= created
        and (not request.max_mod_revision or modified <= request.max_mod_revision)
        and (not request.max_create_revision or created <= request.max_create_revision)
    )


def _is_sorted(request: RangeRequest) -> bool:
    return request.sort_order == _DESCEND or request.sort_target != _BY_KEY


def _sort(request: RangeRequest, versions: list[Version]) -> list[Version]:
    """Sort the versions as requested and apply the limit. The sort is stable."""
    if not _is_sorted(request):
        return versions[: request.limit] if request.limit > 0 else versions
    target, is_descending = _SORT_KEYS[request.sort_target], request.sort_order == SortOrder.DESCEND
    if 0 < request.limit < len(versions):
        # A partial sort is much faster than a full one.
        first = nlargest if is_descending else nsmallest
        return first(request.limit, versions, key=target)
    return sorted(versions, key=target, reverse=is_descending)


def count_created(request: RangeRequest, changes: Iterable[Version]) -> int:
    """Return the net number of keys that these changes added to the requested range.

    To count the keys at a recent revision, subtract the result from the current count. That is much
    faster than scanning the range.
    """
    count = 0
    for version in changes:
        # Only a key's creation and deletion affect the count.
        if version.version <= 1 and is_between(version.key, request.key, request.range_end):
            count += -1 if version.is_deletion else 1
    return count


def _keeps_few(request: RangeRequest) -> bool:
    """Return whether the limit is so small that matches beyond it can be dropped while scanning."""
    return 0 < request.limit <= PAGE_KEYS


def count_collected(request: RangeRequest, count: int) -> int:
    """Return the number of keys that `find_in_steps` may hold in memory, or 0 if negligible."""
    return 0 if is_plain(request) or request.count_only or _keeps_few(request) else count


def find_in_steps(request: RangeRequest, pages: Pages) -> Steps[tuple[int, int, Pages]]:
    """Evaluate a sorted or filtered request, which must scan the whole range first.

    Returns the number of keys, the number that pass the filters, and the matches in order.
    """
    found: list[Version] = []
    count = found_count = 0
    drops = _keeps_few(request)
    for page in pages:
        assert page is not None, "the keys are not sorted yet"
        count += len(page)
        matching = [version for version in page if _passes(request, version)]
        found_count += len(matching)
        found += matching
        if drops and len(found) > 2 * PAGE_KEYS:
            found = _sort(request, found)
        yield
    if not _is_sorted(request):
        return count, found_count, in_pages(found, size_of)
    target, is_descending = _SORT_KEYS[request.sort_target], request.sort_order == SortOrder.DESCEND
    return count, found_count, sort_in_steps(found, target, size_of, reverse=is_descending)


def show_in_steps(
    request: RangeRequest, count: int, found: int, pages: Pages
) -> Iterator[RangeResponse | None]:
    """Yield the response in parts, for a range of `count` keys with `found` matches."""
    limit = request.limit if request.limit > 0 else found
    yield RangeResponse(None, [], limit < found and not request.count_only, count)
    if request.count_only:
        return
    for page in pages:
        if page is None:
            yield None
        else:
            yield RangeResponse(kvs=visible(request, page[:limit]))
            limit -= len(page)
            if limit <= 0:
                return


def size_of(kv: KeyValue) -> int:
    return len(kv.key) + len(kv.value)


class Recorded[T]:
    """Caches the items of an iterator, so that they can be iterated again."""

    def __init__(self, source: Iterator[T]) -> None:
        self._source = source
        self._items: list[T] = []

    def __iter__(self) -> Iterator[T]:
        yield from self._items
        for item in self._source:
            self._items.append(item)
            yield item


def in_pages[T](
    items: Iterable[T], size_of: Callable[[T], int], limit: int = PAGE_KEYS
) -> Iterator[list[T]]:
    """Yield the items in pages, each of which takes about 0.1 ms to process."""
    page: list[T] = []
    size = 0
    for item in items:
        page.append(item)
        size += size_of(item)
        if size > PAGE_BYTES or len(page) == limit:
            yield page
            page, size = [], 0
    if page:
        yield page


def sort_in_steps[T](
    items: Iterable[T],
    key: Callable[[T], Any],
    size_of: Callable[[T], int],
    *,
    reverse: bool = False,
) -> Iterator[list[T] | None]:
    """Yield None for each sorting step, and then the sorted items in pages.

    The resulting order is the same as that of `sorted`.
    """
    runs = []
    for run in in_pages(items, size_of, _RUN):
        runs.append(sorted(run, key=key, reverse=reverse))
        yield None
    yield from in_pages(merge(*runs, key=key, reverse=reverse), size_of)
