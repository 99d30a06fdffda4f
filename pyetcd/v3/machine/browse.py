"""Key queries for the web UI: folder listings, space usage and text search.

Each call does a bounded amount of work, so that other requests are served in between. The next call
resumes at the key where the previous one stopped, and the keys may have changed by then.
"""

from collections.abc import Callable, Iterator
from heapq import nlargest
from itertools import islice
from operator import attrgetter
from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.protocol.messages.browse import (
    Child,
    ChildrenRequest,
    ChildrenResponse,
    OutlineResponse,
    UsageResponse,
)
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.v3_errors import INVALID_ARGUMENT, V3Error
from pyetcd.v3.machine.permissions import KeyRange, KeyRanges
from pyetcd.v3.machine.previews import preview
from pyetcd.v3.machine.revision_times import RevisionTimes
from pyetcd.v3.store.keys import Keys, end_of_prefix
from pyetcd.v3.store.version import Version, without_value

# The maximum number of children in a response
PAGE_CHILDREN: Final[StepSize] = 200
# The maximum number of keys that a search returns
MAX_FOUND: Final = 1000
# How many of the largest children `Usage` reports
MAX_LARGEST: Final = 20
# The number of keys that a one-word search examines per step (at most 2 ms of work)
STEP_KEYS: Final[StepSize] = 2000
# The number of key and value bytes that a one-word search examines per step
STEP_BYTES: Final[StepSize] = 1_000_000
# Limits on the search text, needed because each step scans at least one whole value for every word
MAX_SEARCH_WORDS: Final = 16
MAX_SEARCH_BYTES: Final = 4096


def children(keys: Keys, request: ChildrenRequest, readable: KeyRanges) -> ChildrenResponse:
    """Return the first page of a folder's children that the user may read."""
    found: list[Child] = []
    for name, count in _children(keys, request, readable):
        if len(found) == PAGE_CHILDREN:
            return ChildrenResponse(found, next=name)
        version = None if count else keys.get(name)
        found.append(Child(name, count, 0 if version is None else version.mod_revision))
    return ChildrenResponse(found)


def children_with_previews(
    keys: Keys, times: RevisionTimes, request: ChildrenRequest, readable: KeyRanges
) -> ChildrenResponse:
    """Like `children`, for a request that asks for previews."""
    ranges = readable.within(request.folder, end_of_prefix(request.folder))
    is_whole = not request.start and not request.end
    if is_whole and sum([keys.count(*part) for part in ranges]) <= PAGE_CHILDREN:
        response = ChildrenResponse([Child(key) for part in ranges for key in keys.names(*part)])
    else:
        response = children(keys, request, readable)
    for child in response.children:
        if not child.count and (version := keys.get(child.key)) is not None:
            time, user = times.origin_of(version.mod_revision)
            child.mod_revision, child.time, child.user = version.mod_revision, time, user or ""
            child.preview = preview(version.value)
    return response


def outline(
    keys: Keys, request: ChildrenRequest, readable: KeyRanges, response: OutlineResponse
) -> bytes:
    """Add a page of children to the outline, and return the next page's start, or b"" if none."""
    names = [name for name, _ in islice(_children(keys, request, readable), PAGE_CHILDREN + 1)]
    following = names.pop() if len(names) > PAGE_CHILDREN else b""
    response.starts += names[:1]
    response.count += len(names)
    return following


def _children(
    keys: Keys, request: ChildrenRequest, readable: KeyRanges
) -> Iterator[tuple[bytes, int]]:
    """Yield each child with its key count, which is 0 if the child is a key and not a folder."""
    # Child names are never empty, so a "/" directly after the folder is part of the child's name.
    first_slash = len(request.folder) + 1
    at = max(request.start, request.folder)
    for start, end in readable.within(at, request.end or end_of_prefix(request.folder)):
        at = max(at, start)
        while at < end or end == b"\0":
            for key in keys.names(at, end):
                slash = key.find(b"/", first_slash)
                if slash >= 0:
                    break
                yield key, 0
            else:
                break
            folder = key[: slash + 1]
            at = end_of_prefix(folder)
            yield folder, sum([keys.count(*part) for part in readable.within(folder, at)])


class Usage:
    """Incrementally measures the size of a folder and its children."""

    def __init__(self, readable: KeyRanges, folder: bytes) -> None:
        # A stack of the ranges that are left to measure
        self._ranges = readable.within(folder, end_of_prefix(folder))[::-1]
        self._first_slash = len(folder) + 1
        self._child = Child()
        self.response = UsageResponse()

    def step(self, keys: Keys) -> bool:
        """Measure the next batch of keys, and return whether any work remains."""
        if not self._ranges:
            self._end_child()
            self._keep_largest()
            return False
        start, end = self._ranges.pop()
        names = list(islice(keys.names(start, end), STEP_KEYS))
        if len(names) == STEP_KEYS:
            self._ranges.append((names[-1] + b"\0", end))
        for name in names:
            version = keys.get(name)
            assert version is not None, "a listed key exists"
            slash = name.find(b"/", self._first_slash)
            child = name if slash < 0 else name[: slash + 1]
            if child != self._child.key or slash < 0:
                self._end_child()
                self._child = Child(child)
            self._child.count += slash >= 0
            self._child.size += version.size
            self.response.count += 1
            self.response.size += version.size
        self._keep_largest()
        return True

    def _end_child(self) -> None:
        if self._child.size:
            self.response.largest.append(self._child)

    def _keep_largest(self) -> None:
        self.response.largest = nlargest(MAX_LARGEST, self.response.largest, attrgetter("size"))


class Search:
    """An incremental search for keys whose names contain every word of a query.

    A "*" inside a word matches any sequence of characters.
    """

    def __init__(
        self,
        ranges: list[KeyRange],
        text: bytes,
        *,
        deleted: bool,
        values: bool = False,
        has_lease: Callable[[int], bool] = bool,
    ) -> None:
        """Prepare to search `ranges`. If `values` is true, words are also matched against values.

        `has_lease` returns whether a lease still exists. Raises V3Error if the query is too long.
        """
        _check_search_size(len(text), MAX_SEARCH_BYTES, "bytes")
        # A stack of the ranges that are left to search
        self._ranges = ranges[::-1]
        words = dict.fromkeys(word for word in _fold_case(text).split() if word.strip(b"*"))
        # Each word, split at its asterisks
        self._words = [[part for part in word.split(b"*") if part] for word in words]
        number = max(1, sum(map(len, self._words)))
        _check_search_size(number, MAX_SEARCH_WORDS, "words")
        self._step_keys = max(1, STEP_KEYS // number)
        self._step_bytes = STEP_BYTES // number
        self._deleted = deleted
        self._values = values
        self._has_lease = has_lease
        # The first matches in key order. When searching deleted keys, this holds the latest
        # deletions instead, newest first. Deleted keys whose lease no longer exists have `lease`
        # set and sort last, so that the many keys of expired locks don't crowd out other results.
        self.found: list[KeyValue] = []

    def step(self, keys: Keys, compact_revision: int) -> bool:
        """Examine the next batch of keys, and return whether any work remains."""
        if not self._ranges or (not self._deleted and len(self.found) == MAX_FOUND):
            return False
        start, end = self._ranges.pop()
        names = list(islice(keys.names(start, end, deleted=self._deleted), self._step_keys))
        texts = self._texts(keys, names)
        if len(texts) == self._step_keys or len(texts) < len(names):
            self._ranges.append((names[len(texts) - 1] + b"\0", end))
        matching = [
            name
            for name, text in zip(names, texts, strict=False)
            if self._matches(_fold_case(text))
        ]
        if self._deleted:
            self._add_deletions([keys.newest(name) for name in matching], compact_revision)
        else:
            versions = [keys.get(name) for name in matching[: MAX_FOUND - len(self.found)]]
            self.found += [without_value(version) for version in versions if version]
        return True

    def _texts(self, keys: Keys, names: list[bytes]) -> list[bytes]:
        """Return the searchable text of each key, stopping at the byte limit for one step."""
        texts: list[bytes] = []
        size = 0
        for name in names:
            version = keys.newest(name) if self._values else None
            if version and version.is_deletion:
                version = version.previous
            texts.append(name + b"\0" + version.value if version else name)
            size += len(texts[-1]) * (1 if texts[-1].isascii() else _FOLDING_COST)
            if size >= self._step_bytes:
                break
        return texts

    def _matches(self, text: bytes) -> bool:
        for parts in self._words:
            at = 0
            for part in parts:
                at = text.find(part, at)
                if at < 0:
                    return False
                at += len(part)
        return True

    def _add_deletions(self, versions: list[Version | None], compact_revision: int) -> None:
        """Merge restorable deletions into the results, keeping only the newest."""
        is_full = len(self.found) == MAX_FOUND and not self.found[-1].lease
        oldest = self.found[-1].mod_revision if is_full else compact_revision
        for version in versions:
            if version and version.mod_revision > oldest:
                last = version.at(version.mod_revision - 1)
                # A key that was created and deleted in one revision has no earlier content.
                if last is not None:
                    deletion = without_value(version)
                    deletion.lease = 0 if self._has_lease(last.lease) else last.lease
                    self.found.append(deletion)
        self.found = nlargest(MAX_FOUND, self.found, lambda kv: (not kv.lease, kv.mod_revision))


def _fold_case(text: bytes) -> bytes:
    if text.isascii():
        return text.lower()
    return text.decode(errors="surrogateescape").casefold().encode(errors="surrogateescape")


def _check_search_size(size: int, limit: int, unit: str) -> None:
    if size > limit:
        text = f"etcdserver: the search text has {size} {unit}; shorten it to at most {limit}"
        raise V3Error(INVALID_ARGUMENT, text)


def history(keys: Keys, key: bytes, compact_revision: int) -> list[KeyValue]:
    """Return the versions of a key, newest first and without their values.

    To get a version's value, read the key at the revision just before the key's next change.
    """
    found: list[KeyValue] = []
    version = keys.newest(key)
    while version is not None and len(found) < MAX_FOUND:
        if version.mod_revision <= compact_revision:
            # This is the version at the compacted revision. Anything older can no longer be read.
            return found if version.is_deletion else [*found, without_value(version)]
        found.append(without_value(version))
        version = version.previous
    return found


# How much longer it takes to fold the case of bytes that are not ASCII
_FOLDING_COST: Final = 10
