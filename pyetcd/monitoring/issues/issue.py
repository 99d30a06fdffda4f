"""An issue of the health report, and the wording that all checks share."""

from typing import Final, NamedTuple

from pyetcd.base.parsers.sizes import size_text
from pyetcd.monitoring.quorum import Observed

HEALTHY: Final = "healthy"
# Writes work, but something needs attention.
WARNING: Final = "warning"
CRITICAL: Final = "critical"


class Labels(dict[int, str]):
    """The members' names by ID, with a fallback for one whose addition is not applied here yet."""

    def __missing__(self, member_id: int) -> str:
        return Observed(member_id, "").label


class Issue(NamedTuple):
    """A problem that needs an operator's attention, and its remedy."""

    severity: str
    # A stable name for scripts, such as "member_down"
    check: str
    text: str
    remedy: str
    # The name of the affected member, or "" for a cluster-wide issue
    member: str = ""


def usage_text(used: int, limit: int) -> str:
    return f"{size_text(used)} of {size_text(limit)}" if limit else size_text(used)


def expiry_text(left: float) -> str:
    return (
        f"expires in {duration_text(left)}" if left > 0 else f"expired {duration_text(-left)} ago"
    )


def duration_text(seconds: float) -> str:
    for size, unit in (86400, "days"), (3600, "hours"), (60, "minutes"):
        if seconds >= 2 * size:
            return f"{seconds // size:.0f} {unit}"
    return f"{seconds:.0f} s"
