"""Tells the operator at which revision a restored cluster will start, and with what risks."""

from typing import Final

from pyetcd.server.branches.revision_floor import Bump, Revisions, exceeds_32_bits

PROVISIONAL: Final = (
    "the revision is provisional: at its first start, the cluster jumps to a revision in the"
    " trillions, which it derives from the clock"
)
NO_EVIDENCE: Final = (
    "if this cluster was restored or forced after the backup was saved, revisions may be reused,"
    " unless a member's --backup-dir shows them; --bump-revision=clock rules that out"
)
TOO_LARGE: Final = (
    "Warning: the revision will exceed 2^31, which breaks clients that keep it in 32 bits and"
    " cannot be undone once the cluster has started; to choose a smaller step, restore again with"
    " --bump-revision=N --mark-compacted"
)
STOP_LOCK_HOLDERS: Final = (
    "stop the services that use locks or elections before the restored cluster starts, or two of"
    " them may hold the same lock"
)
RESTART_SERVICES: Final = (
    "restart the services that use this cluster once it is running: a restore cancels their"
    " watches, and many libraries then keep outdated values without reporting an error"
)
UNCHECKED_MOVE: Final = (
    "if the old cluster took any write after this source was saved, watches will silently miss"
    " changes; in that case, restore again without --bump-revision=0"
)
REUSES: Final = (
    "Warning: the backups extend beyond this state; if they hold later writes that clients have"
    " seen, restore again without --bump-revision=0, or their revisions will be reused"
)


def forecast(
    source: Revisions, skipped: int, bump: Bump, *, has_evidence: bool, is_complete: bool = False
) -> tuple[int, list[str]]:
    """Return the revision to report, and the remarks that go with it.

    `source` is where the restored data stood, and `bump` includes all evidence. The cluster starts
    higher if its members' backups show more. `is_complete` says that the data has the old cluster's
    last write.
    """
    if not skipped:
        if bump.known_revision > source.revision:
            return source.revision, [REUSES]
        return source.revision, [] if is_complete else [UNCHECKED_MOVE]
    first = Revisions(source.v2_index + skipped, source.revision + skipped)
    if bump.needs_floor:
        remarks, is_too_large = [PROVISIONAL], max(bump.known) < 2**31
    else:
        first = bump.apply(0, first)
        remarks = [] if has_evidence else [NO_EVIDENCE]
        is_too_large = any(map(exceeds_32_bits, bump.known, first, strict=True))
    remarks = [STOP_LOCK_HOLDERS, RESTART_SERVICES, *remarks]
    return first.revision, [*remarks, TOO_LARGE] if is_too_large else remarks
