"""Decides whether a change has made the cluster less healthy. Does no I/O."""

import re
from collections.abc import Container
from typing import Final, NamedTuple

_CRITICAL: Final = "critical"
# What every rollout causes for a while, and what depends on the machines instead of the folder
_UNRELATED: Final = (
    *("mixed_versions", "crl_mismatch"),
    *("slow_disk", "cpu", "clock_skew", "member_copy", "auth_disabled", "backup_encryption"),
)
# No change is to blame for these either, but they announce further issues of their member.
_LOW_SPACE: Final = ("backup_space", "disk_space")


class Issue(NamedTuple):
    """An issue as `/health/cluster` reports it."""

    severity: str
    check: str
    text: str
    # The affected member's name, or ""
    member: str = ""
    remedy: str = ""

    @property
    def stops_writes(self) -> bool:
        """Whether an alarm is active, or the next write will raise one."""
        share = re.search(r"(\d+)%", self.text) if self.check == "quota" else None
        return self.check == "alarm" or (share is not None and int(share[1]) >= 100)

    @property
    def is_critical(self) -> bool:
        return self.severity == _CRITICAL or self.stops_writes

    def covers(self, later: Issue) -> bool:
        """Return whether a later issue is this one, and no more severe."""
        if later.is_critical and not self.is_critical:
            return False
        # An alarm hides the warning about the quota. Both name a member only if it is the only one.
        if {self.check, later.check} <= {"quota", "alarm"}:
            return True
        return (self.check, self.member) == (later.check, later.member)


UNKNOWN: Final = Issue(_CRITICAL, "unknown", "No member reports the health of the cluster.")


class Health(NamedTuple):
    """The verdict of `pyetcdctl health`."""

    status: str
    summary: str
    # How many members can fail, taking into account their disks and their links
    tolerance: int
    issues: tuple[Issue, ...] = ()

    def __str__(self) -> str:
        lines = [f"{self.status.upper()}: {self.summary}", *(issue.text for issue in self.issues)]
        return "\n  ".join(lines)


def find_regressions(
    before: Health, after: Health, changed: str = "", faulty: Container[str] = ()
) -> list[Issue]:
    """Return the new issues for which a change may be to blame.

    A member that is `faulty` or already had an issue is not expected to stay as it was, unless it
    is the one that was `changed`.
    """
    unwell = {issue.member for issue in before.issues if issue.check not in _UNRELATED}
    unwell -= {"", changed}
    return [
        issue
        for issue in after.issues
        if issue.check not in (*_UNRELATED, *_LOW_SPACE)
        and not any(earlier.covers(issue) for earlier in before.issues)
        and (issue.stops_writes or not (issue.member in unwell or issue.member in faulty))
    ]
