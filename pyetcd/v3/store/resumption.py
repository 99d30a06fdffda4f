"""Moves a watcher past compacted revisions, if it provably loses no event that way.

Of a key's changes in those revisions, the last one is either a put or a deletion. A put is still in
the store, because compaction keeps the version that was current. A deletion is either in the store
too, or in `Deletions`. So if neither shows a change, there was none.

Changes in the watcher's first revision do not count against it. Until a watch has had an event,
etcd's Go client resumes it *at* the revision that was current when the watch was created. Other
clients may really need that revision, so its events are rebuilt from the same two sources. They
come in key order, because the order within a transaction is no longer known.
"""

from typing import Final

from pyetcd.protocol.v3_errors import COMPACTED, V3Error
from pyetcd.v3.store.deletions import Deletions, Span
from pyetcd.v3.store.keys import Keys, is_between
from pyetcd.v3.store.version import Version
from pyetcd.v3.store.watch import KeyChange, RangeWatcher

# The limit on the events that are rebuilt for one watcher
MAX_REBUILT_EVENTS: Final = 10_000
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
    if watcher.proven is None:
        # Include the compacted revision itself, whose events would lack their previous values.
        key, until = watcher.key, compact_revision
        watcher.examined, watcher.received = 0, None
    else:
        key, until = watcher.proven[0] + b"\0", watcher.proven[1]
    range_end = watcher.range_end or key + b"\0"
    deleted: set[bytes] = set()
    if watcher.range_end or not _has_existed_since(keys.get(key), since, deletions):
        listed = _deleted_at_start(watcher, deletions.find(key, range_end, since))
        deleted = {name for name in listed if is_between(name, key, range_end)}
    page = keys.first_names(key, range_end, limit)
    names = sorted(deleted.union(keys.changed_since(page, since)))
    is_last = len(page) < limit or not watcher.range_end
    if not is_last:
        names = [name for name in names if name <= page[-1]]
    passed = 0
    for name in names[:limit]:
        if passed > _MAX_NEWER_VERSIONS:
            return
        changes, count = _changes_at_start(watcher, keys.newest(name), until)
        if name in deleted and not any(change.is_deletion for change in changes):
            changes.insert(0, Version(name, 0, since))
        _collect(watcher, changes)
        watcher.proven = name, until
        passed += count
    if len(names) > limit:
        return
    if is_last:
        _advance(watcher, until)
    else:
        watcher.proven = page[-1], until


def _has_existed_since(current: Version | None, since: int, deletions: Deletions) -> bool:
    """Return whether a key itself shows that it was not deleted in revision `since` or later."""
    if current is None:
        return False
    created = current.create_revision
    return created < since or (created == since and deletions.recreated_at < since)


def _deleted_at_start(watcher: RangeWatcher, spans: list[Span]) -> list[bytes]:
    """Return the keys in `spans` that the watcher's first revision has deleted, if it wants those.

    Raises V3Error if the spans may hide any other event.
    """
    since = watcher.next_revision
    deleted: list[bytes] = []
    for span in spans:
        if watcher.wants_puts and span.written_at >= since:
            raise V3Error(*COMPACTED)
        if watcher.wants_deletions:
            if span.deleted_at > since or not span.keys:
                raise V3Error(*COMPACTED)
            deleted += span.keys
    return deleted


def _changes_at_start(
    watcher: RangeWatcher, version: Version | None, until: int
) -> tuple[list[Version], int]:
    """Return a key's changes in the watcher's first revision, and the number of versions visited.

    `version` is the newest one. Raises V3Error if the key may have a later event up to `until`.
    """
    since, count = watcher.next_revision, 0
    changes: list[Version] = []
    while version is not None and version.mod_revision >= since:
        if not watcher.wants_puts and 0 < version.create_revision < since:
            break
        count += 1
        is_wanted = watcher.wants_deletions if version.is_deletion else watcher.wants_puts
        if version.mod_revision > since:
            has_lost_put = watcher.wants_puts and version.previous is None and version.version != 1
            is_missed = is_wanted and version.mod_revision <= until
            if is_missed or has_lost_put or count > _MAX_NEWER_VERSIONS:
                raise V3Error(*COMPACTED)
        elif is_wanted:
            changes.insert(0, version)
        version = version.previous
    return changes, count


def _collect(watcher: RangeWatcher, changes: list[Version]) -> None:
    """Hold changes back until their revision is complete. Raises V3Error if one cannot be sent."""
    for change in changes:
        lacks_prev_kv = watcher.wants_prev_kv and change.version != 1
        is_full = watcher.received is not None and len(watcher.received) == MAX_REBUILT_EVENTS
        if lacks_prev_kv or is_full:
            raise V3Error(*COMPACTED)
        watcher.collect([KeyChange(change, None)])


def _advance(watcher: RangeWatcher, until: int) -> None:
    watcher.next_revision, watcher.proven, watcher.has_begun = until + 1, None, True
    watcher.deliver_collected()
