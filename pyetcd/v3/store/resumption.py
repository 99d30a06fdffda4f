"""Moves a watcher past compacted revisions, if they provably hold no change that it would receive.

Of a key's changes in those revisions, the last one is either a put or a deletion. A put is still in
the store, because compaction keeps the version that was current. A deletion is either in the store
too, or in `Deletions`. So if neither shows a change, there was none.
"""

from typing import Final

from pyetcd.protocol.v3_errors import COMPACTED, V3Error
from pyetcd.v3.store.deletions import Deletions
from pyetcd.v3.store.keys import Keys
from pyetcd.v3.store.version import Version
from pyetcd.v3.store.watch import RangeWatcher

# How many newer versions a step may pass (about 1 ms of work). A key with more is far from idle.
_MAX_NEWER_VERSIONS: Final = 20_000


def skip_compacted(
    watcher: RangeWatcher, keys: Keys, deletions: Deletions, compact_revision: int, limit: int
) -> None:
    """Examine up to `limit` of a watcher's keys, and advance the watcher once none is left.

    The store may change between two calls in any way, because each proves its part of the range on
    its own. Raises V3Error if the watcher may have missed a change.
    """
    since = watcher.next_revision
    if since < deletions.first_revision:
        raise V3Error(*COMPACTED)
    # Include the compacted revision itself, whose events would lack their previous values.
    key, until = watcher.key, compact_revision
    if watcher.proven is not None:
        key, until = watcher.proven[0] + b"\0", watcher.proven[1]
    range_end = watcher.range_end or key + b"\0"
    names = keys.first_names(key, range_end, limit)
    is_complete, needs_deletions, passed = len(names) < limit or not watcher.range_end, True, 0
    for name in names:
        version, count = _version_at(keys.newest(name), until)
        if version is not None and version.mod_revision >= since:
            raise V3Error(*COMPACTED)
        # For a single key, an older version is proof enough.
        needs_deletions = version is None or bool(watcher.range_end)
        watcher.proven = name, until
        passed += count
        if passed > _MAX_NEWER_VERSIONS:
            is_complete = False
            break
    if needs_deletions and deletions.may_include(key, range_end, since):
        raise V3Error(*COMPACTED)
    if is_complete:
        watcher.next_revision, watcher.examined, watcher.proven = until + 1, 0, None
        watcher.has_begun = True


def _version_at(newest: Version | None, revision: int) -> tuple[Version | None, int]:
    """Return a key's last change up to a revision, and the number of its later changes.

    The change is None if the key was absent, and any deletion has been discarded. Raises V3Error if
    the change is unknown.
    """
    version, count = newest, 0
    while version is not None and version.mod_revision > revision:
        count += 1
        is_cut_off = version.previous is None and version.version != 1
        if is_cut_off or count > _MAX_NEWER_VERSIONS:
            raise V3Error(*COMPACTED)
        version = version.previous
    return version, count
