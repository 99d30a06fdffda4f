"""Tells the operator at which revision a restored cluster will start, and with what risks."""

from typing import Final

from pyetcd.server.revision_floor import Bump, Revisions, exceeds_32_bits

PROVISIONAL: Final = (
    "the revision is provisional: at its first start, the cluster moves above all earlier revisions"
)
NO_EVIDENCE: Final = (
    "if this cluster was restored or forced after the backup was saved, revisions may be reused,"
    " unless a member's --backup-dir shows them; --bump-revision=clock rules that out"
)
TOO_LARGE: Final = (
    "Warning: the revision will exceed 2^31, which breaks clients that keep it in 32 bits and"
    " cannot be undone once the cluster has started; a smaller --bump-revision may avoid that"
)
REUSES: Final = (
    "Warning: the backups show later revisions, which the new cluster will reuse; omit"
    " --bump-revision=0 unless no client has seen them"
)


def forecast(
    source: Revisions, skipped: int, bump: Bump, *, has_evidence: bool
) -> tuple[int, list[str]]:
    """Return the revision to report, and the remarks that go with it.

    `source` is where the restored data stood, and `bump` includes all evidence. The cluster starts
    higher if its members' backups show more.
    """
    if not skipped:
        return source.revision, [REUSES] if bump.known_revision > source.revision else []
    first = Revisions(source.v2_index + skipped, source.revision + skipped)
    if bump.needs_floor:
        remarks, is_too_large = [PROVISIONAL], max(source) < 2**31
    else:
        first = bump.apply(0, first)
        remarks = [] if has_evidence else [NO_EVIDENCE]
        is_too_large = any(map(exceeds_32_bits, source, first))
    return first.revision, [*remarks, TOO_LARGE] if is_too_large else remarks
