"""Decides how a member starts: `next_step` maps the facts and the flags to a step, or a refusal.

Nothing here performs I/O. `facts.py` gathers the facts, and `open_log.py` takes the step. Some
facts cost a lock or a request, so the first steps only find them out, and the decision is then
made again.
"""

from enum import Enum, auto
from typing import NamedTuple


class Log(Enum):
    """What is known about the member's log."""

    ABSENT = auto()
    UNOPENED = auto()
    # It is damaged, or marked as outdated or forked.
    UNUSABLE = auto()
    # It has only the entries of a first start that no peer has confirmed; see `first_start.py`.
    UNCONFIRMED = auto()
    # It is unconfirmed, and a peer knows that this member has run before.
    DENIED = auto()
    USABLE = auto()


class Facts(NamedTuple):
    """What the member's directories hold. The defaults describe a machine without any files."""

    log: Log = Log.ABSENT
    has_data_dir: bool = False
    # Whether the data directory shows that a member has run, even if its log is missing
    has_run: bool = False
    # Whether the member's data seems to be in a directory that the flags do not name
    has_data_elsewhere: bool = False
    has_unfinished_restore: bool = False
    # The marker FORKED: the cluster has another history than this log.
    is_forked: bool = False
    # The marker CONFLICT: the member has met a rival cluster, or has been forked.
    has_conflict: bool = False
    # The marker `yielded`: the member has left --force-new-cluster to another member.
    has_yielded: bool = False


class Flags(NamedTuple):
    # The value of --initial-cluster-state: "new", "existing" or "auto"
    state: str = "new"
    forces: bool = False
    # Whether the member has backups, and may restore them
    restores: bool = False
    is_in_memory: bool = False


class Step(Enum):
    # These steps change the facts, and are followed by another decision.
    OPEN_LOG = auto()
    OPEN_LOG_DESPITE_MARKERS = auto()
    ASK_PEERS = auto()
    DELETE_UNUSED_LOG = auto()
    DELETE_UNFINISHED_RESTORE = auto()
    # These start the member from its log.
    RESTART = auto()
    FORCE_NEW_CLUSTER = auto()
    # These give the member a new log, unless its peers or backups show that the cluster has data
    # that this would endanger.
    BOOTSTRAP = auto()
    JOIN = auto()
    JOIN_OR_BOOTSTRAP = auto()
    # Like JOIN_OR_BOOTSTRAP, but no cluster may be bootstrapped, and the old files are set aside.
    REPLACE = auto()


class Refusal(Enum):
    """Why a member must not start. `facts.py` has the message for each reason."""

    CONFLICT = auto()
    MISSING_DATA_DIR = auto()
    YIELDED = auto()
    UNUSABLE_LOG = auto()
    MISSING_LOG = auto()
    UNFINISHED_RESTORE = auto()
    DATA_ELSEWHERE = auto()


def next_step(facts: Facts, flags: Flags) -> Step | Refusal:
    """Return what a starting member does next."""
    has_log = facts.log is not Log.ABSENT
    is_forked = has_log and facts.is_forked
    # A fork is also recorded as a conflict, but unlike a rival, it allows a forced start.
    if facts.has_conflict and not is_forked:
        return Refusal.CONFLICT
    if has_log and not facts.has_data_dir:
        return Refusal.MISSING_DATA_DIR
    flaw = find_flaw(facts)
    if has_log and flaw is None:
        return _use_log(facts.log, flags)

    # A forked log may be the only copy of some writes, so only an operator may give it up.
    repairs = flags.state == "auto" and not (flags.forces or flags.is_in_memory or is_forked)
    if has_log and flaw is not None and not repairs:
        return flaw
    if facts.has_unfinished_restore:
        is_repeated = flags.state == "auto" and flags.restores
        return Step.DELETE_UNFINISHED_RESTORE if is_repeated else Refusal.UNFINISHED_RESTORE
    if facts.has_data_elsewhere:
        return Refusal.DATA_ELSEWHERE
    if flaw is not None:
        return Step.REPLACE if repairs else flaw
    return {"new": Step.BOOTSTRAP, "existing": Step.JOIN}.get(flags.state, Step.JOIN_OR_BOOTSTRAP)


def find_flaw(facts: Facts) -> Refusal | None:
    """Return why the member has data from which it cannot start, or None."""
    if facts.log is Log.ABSENT:
        return Refusal.MISSING_LOG if facts.has_run else None
    if facts.has_yielded:
        return Refusal.YIELDED
    return Refusal.UNUSABLE_LOG if facts.log is Log.UNUSABLE else None


def _use_log(log: Log, flags: Flags) -> Step:
    if flags.forces:
        return Step.OPEN_LOG_DESPITE_MARKERS if log is Log.UNOPENED else Step.FORCE_NEW_CLUSTER
    # A member that may join can undo a refused first start. Any other asks once it is running.
    may_join = flags.state != "new" and not flags.is_in_memory
    match log:
        case Log.UNOPENED:
            return Step.OPEN_LOG
        case Log.UNCONFIRMED if may_join:
            return Step.ASK_PEERS
        case Log.DENIED if may_join:
            return Step.DELETE_UNUSED_LOG
        case _:
            return Step.RESTART
