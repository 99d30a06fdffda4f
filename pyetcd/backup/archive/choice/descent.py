"""Finds the branches that a cluster descends from, and the writes that it has not inherited."""

from typing import Final, NamedTuple

from pyetcd.backup.archive.branches import Branches
from pyetcd.backup.archive.catalog import History, HistoryId, ancestry_of, beginning_of
from pyetcd.backup.archive.full_backup import State, count_keys
from pyetcd.backup.archive.replay import replay_to
from pyetcd.backup.errors import BackupError
from pyetcd.protocol.messages.rpc import RangeRequest
from pyetcd.server.branches.ancestry import Ancestry
from pyetcd.v3.machine.revision_times import RevisionTimes

_EXAMPLE_KEYS: Final = 5
_NO_ANCESTRY: Final = Ancestry(0, 0, 0, 0)


class Writes(NamedTuple):
    """The writes that a branch made after a fork."""

    revisions: range
    # The Unix time of the first one, or 0 if it is unknown
    since: int
    # How many of the keys that they wrote still exist, and the first few of those
    keys: int
    examples: list[bytes]
    v2_writes: int


class Contents(NamedTuple):
    """The last state of a branch."""

    keys: int
    revision: int
    times: RevisionTimes
    # Where the current cluster's line left this branch, or None if no record says so
    fork: Ancestry | None
    # None without a fork, or if the backups no longer hold the state at the fork
    after_fork: Writes | None = None

    def is_ancestor_of(self, current: Contents) -> bool:
        # A cluster inherits its ancestors' clock offsets, which no other cluster shares. They prove
        # descent even if a branch in between has been deleted, or never saved a backup.
        return self.fork is not None or current.times.offset_of(self.revision) == self.times.offset


def find_forks(branches: Branches, history: History) -> dict[HistoryId, Ancestry]:
    """Return where the line of `history` left each of its recorded ancestors, by history ID."""
    forks: dict[HistoryId, Ancestry] = {}
    while (fork := ancestry_of(history)) and (parent := _find_parent(branches, history, fork)):
        if parent[0].history_id in forks:
            break
        forks[parent[0].history_id], history = fork, parent
    return forks


def _find_parent(branches: Branches, child: History, fork: Ancestry) -> History | None:
    """Return the history that `child` left at `fork`, or None if the records are not conclusive.

    The record names only a cluster ID, which forced branches and repeated restores share.
    """
    beginning = beginning_of(child)
    seen = beginning.others if beginning else ()
    ends = {(end.cluster_id, end.generation): end.raft_index for end in seen}
    candidates: list[tuple[int, int, int, History]] = []
    for history in branches.listing.histories:
        start, history_id = ancestry_of(history) or _NO_ANCESTRY, history[0].history_id[:2]
        if fork.revision:
            has_begun = start.term <= fork.term and start.first_revision <= fork.revision
        else:
            has_begun = start.term < fork.term
        is_named = history_id[0] == fork.cluster_id and history_id in ends
        if is_named and has_begun and start.raft_index <= fork.raft_index:
            first_revision = start.first_revision if fork.revision else 0
            candidates.append((first_revision, start.raft_index, ends[history_id], history))
    if not candidates:
        return None
    *others, (first_revision, _, end, latest) = sorted(candidates, key=lambda found: found[:3])
    rivals = [other_end for first, _, other_end, _ in others if first == first_revision]
    return latest if max(rivals, default=-1) < min(end, fork.raft_index) else None


def read_contents(branches: Branches, history: History, fork: Ancestry | None) -> Contents | None:
    """Describe a history's last state, or return None if it is damaged. Raises OSError.

    The result has no fork if the history's data contradicts `fork`.
    """
    try:
        shared = _read_fork(branches, history, fork) if fork else None
        state = replay_to(branches, history)
    except BackupError, PermissionError:
        return None
    keys = count_keys(state.v2, state.v3)
    contents = Contents(keys, state.v3.store.revision, state.v3.revision_times, fork)
    if fork is None or shared is None:
        return contents
    is_at_fork = shared.raft_index == fork.raft_index
    if fork.revision:
        is_same = (shared.term, shared.revision) == (fork.term, fork.revision)
        is_possible = is_same if is_at_fork else shared.revision <= fork.revision
    else:
        is_possible = shared.term < fork.term
    if not is_possible:
        return contents._replace(fork=None)
    if is_at_fork or branches.end_of(history).raft_index == shared.raft_index:
        return contents._replace(after_fork=_writes_after(shared, state))
    return contents


class _Point(NamedTuple):
    raft_index: int
    term: int
    revision: int
    v2_index: int
    v2_auth_revision: int


def _read_fork(branches: Branches, history: History, fork: Ancestry) -> _Point | None:
    """Return the last point up to `fork` that a history's backups hold, if there is one."""
    if history[0].index > fork.raft_index:
        return None
    last, v2, v3, _ = replay_to(branches, history, fork.raft_index)
    return _Point(last.index, last.term, v3.store.revision, v2.store.index, v2.auth.revision)


def _writes_after(shared: _Point, state: State) -> Writes:
    store, first = state.v3.store, shared.revision + 1
    found = store.range(RangeRequest(b"\0", b"\0", keys_only=True, min_mod_revision=first)).kvs
    # The v2 index also advances, without an event, for changes of members, versions and users.
    v2 = state.v2
    hidden = sum(event is None for event in v2.store.history(shared.v2_index + 1))
    return Writes(
        range(first, store.revision + 1),
        state.v3.revision_times.time_of(first),
        len(found),
        [version.key for version in found[:_EXAMPLE_KEYS]],
        v2.store.index - shared.v2_index - hidden + v2.auth.revision - shared.v2_auth_revision,
    )
