"""Describes the backup histories and their restorable time ranges for `snapshot status`."""

from collections.abc import Iterator
from functools import cache

from pyetcd.maintenance.archive.branches import Branches, ancestry_of, began_at, beginning_of
from pyetcd.maintenance.archive.catalog import History
from pyetcd.maintenance.archive.choice import IsEmpty, current_histories
from pyetcd.maintenance.archive.replay import has_no_keys
from pyetcd.maintenance.archive.verification import Period, Verified
from pyetcd.parsers.moment import show_moment


def describe_branches(verified: Verified) -> Iterator[str]:
    """Yield lines describing each history, oldest first. Raises OSError if the storage fails."""
    branches = verified.branches
    histories = {it[0].history_id: it for it in branches.listing.histories}
    is_empty_id = cache(lambda history_id: has_no_keys(branches, histories[history_id]))

    def is_empty(history: History) -> bool:
        return is_empty_id(history[0].history_id)

    current = current_histories(branches, is_empty)
    for history_id, history in sorted(histories.items(), key=lambda it: began_at(it[1])):
        periods = verified.periods[history_id]
        if len(histories) == 1 and not periods:
            return
        if history in current:
            role = "current" if len(current) == 1 else "possibly current"
        elif any(branches.replaces(it, history) for it in histories.values()):
            role = "replaced"
        else:
            role = "ignored, because it is empty"
        yield f"cluster {history_id[0]:x} ({role}){_origin(history)}"
        yield f"  full backups: {history[0].name.file} to {history[-1].name.file}"
        yield f"  last log entry: {branches.end_of(history).raft_index}"
        for period in periods:
            line = f"  restorable: {show_moment(period.first)} to {show_moment(period.last)}"
            if not _is_chosen(branches, history, period, is_empty):
                line += f", with --from {history[-1].name.file}"
            yield line


def _origin(history: History) -> str:
    ancestry, beginning = ancestry_of(history), beginning_of(history)
    if ancestry is None:
        return ", started beside other backups" if beginning and beginning.others else ""
    if not ancestry.revision:
        return f", forced with --force-new-cluster after log entry {ancestry.raft_index}"
    source = f"cluster {ancestry.cluster_id:x}" if ancestry.cluster_id else "a snapshot"
    return f", restored from {source} at revision {ancestry.revision}"


def _is_chosen(branches: Branches, history: History, period: Period, is_empty: IsEmpty) -> bool:
    """Return whether `--at` selects `history` at every moment of `period`, without `--from`."""
    # The choice can change only when another history begins, so check just those moments.
    others = map(began_at, branches.listing.histories)
    moments = {period.first, *(it for it in others if period.first < it <= period.last)}
    return all(current_histories(branches, is_empty, it) == [history] for it in moments)
