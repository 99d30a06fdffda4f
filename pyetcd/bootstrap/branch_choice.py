"""Decides which branch is current, given what each of several backup locations holds.

A location knows how its own histories relate, but it may lack a later branch or the end of an
earlier one. The comparison works on short descriptions, so that `snapshot restore` and members
without data, which cannot read each other's locations, apply the same rules.
"""

import math
from collections.abc import Callable, Sequence
from itertools import product
from typing import Any, NamedTuple, TypeAlias, TypeVar

from pyetcd.server.ancestry import Ancestry

T = TypeVar("T")


class Mark(NamedTuple):
    """A point in a history's log."""

    raft_index: int
    cluster_time: int
    # The Unix time at which a member saved this point, rounded up
    saved_at: int


class Copy(NamedTuple):
    """The part of a branch that one location holds."""

    location: str
    # The newest full backup's file name, revision and peer URLs
    file: str
    revision: int
    peer_urls: Sequence[str]
    cluster_id: int
    ancestry: Ancestry | None
    # When the first full backup was saved, even if it has been deleted since
    began_at: int
    # The oldest and the newest full backup, and the end of the changes
    first: Mark
    newest: Mark
    end: Mark
    # The known offsets from cluster time to Unix time, which no other cluster shares
    offsets: Sequence[int]
    # The IDs of the cluster's predecessor, and of the clusters that it found in the location
    predecessors: Sequence[int]
    is_empty: bool
    # The `file` of each copy in the same location that this one follows, and that it replaces
    follows: Sequence[str]
    replaces: Sequence[str]

    @staticmethod
    def decode(value: Any) -> "Copy":
        """Parse a copy from decoded JSON. Raises ValueError if it is malformed."""
        try:
            raw = Copy(*value[: len(Copy._fields)])
            return Copy(
                str(raw.location),
                str(raw.file),
                int(raw.revision),
                tuple(map(str, raw.peer_urls)),
                int(raw.cluster_id),
                Ancestry.decode(raw.ancestry),
                int(raw.began_at),
                Mark(*map(int, raw.first)),
                Mark(*map(int, raw.newest)),
                Mark(*map(int, raw.end)),
                tuple(map(int, raw.offsets)),
                tuple(map(int, raw.predecessors)),
                bool(raw.is_empty),
                tuple(map(str, raw.follows)),
                tuple(map(str, raw.replaces)),
            )
        except (TypeError, KeyError, OverflowError):
            raise ValueError("invalid description of a backup") from None


# All copies of one branch, starting with the one that reaches furthest
Branch: TypeAlias = list[Copy]


def select_current(
    begun: Sequence[T], replaces: Callable[[T, T], bool], is_false_start: Callable[[T, T], bool]
) -> tuple[list[T], list[T]]:
    """Return the branches that no other has replaced: the current ones, and the false starts."""
    left = [one for one in begun if not any(replaces(other, one) for other in _but(begun, one))]
    # Wrong clocks and the guesses for earlier releases can make every branch appear replaced.
    left = left or list(begun)
    empty = [one for one in left if any(is_false_start(one, other) for other in _but(left, one))]
    return [one for one in left if one not in empty], empty


def _but(branches: Sequence[T], excluded: T) -> list[T]:
    return [branch for branch in branches if branch is not excluded]


class Locations:
    """Groups the copies in all locations into branches. The order of the copies has no effect."""

    def __init__(self, copies: Sequence[Copy]) -> None:
        self._copies = copies
        self.branches: list[Branch] = []
        for copy in sorted(copies, key=_furthest_first):
            for branch in self.branches:
                if all(_is_same_branch(copy, other) for other in branch):
                    branch.append(copy)
                    break
            else:
                self.branches.append([copy])
        self.branches.sort(key=began_at)
        # The results of `select_current`, by the number of branches that had begun
        self._selected: dict[int, tuple[list[Branch], list[Branch]]] = {}

    def current(self, moment: float = math.inf) -> list[Branch]:
        """Return the branches that had begun by `moment` and had not been replaced yet."""
        return self._select(moment)[0]

    def false_starts(self, moment: float = math.inf) -> list[Branch]:
        """Return the empty clusters that were started in place of a current branch."""
        return self._select(moment)[1]

    def _select(self, moment: float) -> tuple[list[Branch], list[Branch]]:
        begun = [branch for branch in self.branches if began_at(branch) <= moment]
        if len(begun) not in self._selected:
            self._selected[len(begun)] = select_current(begun, self._replaces, _is_false_start)
        return self._selected[len(begun)]

    def _replaces(self, later: Branch, earlier: Branch) -> bool:
        return _holds_for_all_copies(
            later,
            earlier,
            lambda copy: copy.replaces,
            lambda copy: copy.end.saved_at <= began_at(later) and self._succeeds(later, earlier),
        )

    def _succeeds(self, later: Branch, earlier: Branch) -> bool:
        """Return whether a recovery began `later`, and may have been meant to replace `earlier`."""
        new, old = later[0], earlier[0]
        if new.ancestry is None:
            return False
        if first_revision := max(copy.ancestry.first_revision for copy in later if copy.ancestry):
            is_after = first_revision > max(copy.revision for copy in earlier)
        else:
            # Revisions say nothing after --bump-revision, or about branches of release 1.3.
            is_parent = new.cluster_id in self._lineage(old.cluster_id) - {old.cluster_id}
            is_old_disk = new.cluster_id == old.cluster_id and new.ancestry.matches(old.ancestry)
            is_after = not is_parent and not is_old_disk
        is_related = self._lineage(new.cluster_id) & self._lineage(old.cluster_id)
        is_candidate = is_after and bool(is_related or set(new.peer_urls) & set(old.peer_urls))
        # A clock that was ahead raises both the times and the revisions, so records outweigh them.
        return is_candidate and not self._is_recorded_after(earlier, later)

    def _is_recorded_after(self, branch: Branch, other: Branch) -> bool:
        """Return whether the locations saw `branch` follow `other`, directly or through others."""
        unseen, pending = _but(self.branches, branch), [branch]
        while pending:
            files = {(copy.location, file) for copy in pending.pop() for file in copy.follows}
            found = [one for one in unseen if files & {(copy.location, copy.file) for copy in one}]
            if other in found:
                return True
            unseen = [one for one in unseen if one not in found]
            pending += found
        return False

    def _lineage(self, cluster_id: int) -> set[int]:
        """Return a cluster's ID and those of its direct and indirect predecessors."""
        found, pending = set[int](), {cluster_id}
        while pending:
            found |= pending
            copies = (copy for copy in self._copies if copy.cluster_id in pending)
            pending = {known for copy in copies for known in copy.predecessors} - found
        return found


def _furthest_first(copy: Copy) -> tuple[int, int, str, str]:
    return -copy.end.raft_index, -copy.end.saved_at, copy.file, copy.location


def began_at(branch: Branch) -> int:
    return min(copy.began_at for copy in branch)


def _is_false_start(branch: Branch, other: Branch) -> bool:
    """Return whether `branch` is an empty cluster that was started in place of `other`."""
    if not all(copy.is_empty for copy in branch) or all(copy.is_empty for copy in other):
        return False
    return branch[0].cluster_id == other[0].cluster_id or _holds_for_all_copies(
        branch, other, lambda copy: copy.follows, lambda copy: copy.end.saved_at <= began_at(branch)
    )


def _holds_for_all_copies(
    later: Branch,
    earlier: Branch,
    recorded: Callable[[Copy], Sequence[str]],
    inferred: Callable[[Copy], bool],
) -> bool:
    """Return whether `later` has a relation to every copy of `earlier`.

    A location that holds both branches has `recorded` the answer, which does not depend on clocks.
    It extends to copies that reach no further. For the other copies, the answer is `inferred`.
    """
    beside = {copy.location: copy for copy in later}
    shared = [copy for copy in earlier if copy.location in beside]
    if any(copy.file not in recorded(beside[copy.location]) for copy in shared):
        return False
    return all(any(_covers(known, copy) for known in shared) or inferred(copy) for copy in earlier)


def _covers(copy: Copy, other: Copy) -> bool:
    """Return whether `other` shows no sign that the cluster ran on after the end of `copy`."""
    end = copy.end
    # A full backup at the last entry shows that an idle cluster was still running.
    has_idled = other.newest.raft_index == end.raft_index and other.newest.saved_at > end.saved_at
    return other.end.raft_index <= end.raft_index and not has_idled


def _is_same_branch(one: Copy, other: Copy) -> bool:
    """Return whether two copies can be parts of the same log.

    IDs and ancestry are not enough, because a second bootstrap or an old disk repeats them.
    """
    if one.location == other.location or one.cluster_id != other.cluster_id:
        return False
    if not (one.ancestry.matches(other.ancestry) if one.ancestry else other.ancestry is None):
        return False
    # The members' clocks may disagree, so consult them only if nothing better is known.
    starts = {copy.ancestry.first_revision if copy.ancestry else 0 for copy in (one, other)}
    shares_start = len(starts) == 1 and 0 not in starts
    ignores_clocks = shares_start or not set(one.offsets).isdisjoint(other.offsets)
    for left, right in ((one, other), (other, one)):
        if left.newest.raft_index <= right.newest.raft_index and left.revision > right.revision:
            return False
        for low, high in product(_marks(left), _marks(right)):
            if low.raft_index <= high.raft_index and low.cluster_time > high.cluster_time:
                return False
            is_out_of_order = low.raft_index < high.raft_index and low.saved_at > high.saved_at
            if is_out_of_order and low is not left.end and not ignores_clocks:
                return False
    return True


def _marks(copy: Copy) -> tuple[Mark, ...]:
    return copy.first, copy.newest, copy.end
