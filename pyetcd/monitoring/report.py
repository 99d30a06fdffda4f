"""What one member knows about its own health. Members exchange it as JSON, for the verdict."""

import json
import math
from collections import deque
from dataclasses import asdict, dataclass, field, fields
from typing import Final

from pyetcd.monitoring.health_checks import Alarms
from pyetcd.monitoring.metric import Collect, Metric
from pyetcd.monitoring.tolerance import full_members, responsive_members
from pyetcd.server.budget import UNLIMITED
from pyetcd.server.server import MemberServer
from pyetcd.system.memory import anonymous_memory
from pyetcd.version import VERSION

# The disk latency is the mean of about the last minute.
_DISK_SAMPLE_SECONDS: Final = 10
_DISK_SAMPLES: Final = 6
# A mean of fewer writes says little about the disk.
_MIN_DISK_WRITES: Final = 5


@dataclass(slots=True)
class Report:
    """The state of one member. Times are seconds since 1970 by its own clock, and 0 is unknown."""

    id: int = 0
    version: str = ""
    now: float = 0.0
    uptime: float = 0.0
    term: int = 0
    leader: int = 0
    # Why it serves no clients; "" if it does
    problem: str = ""
    # See `tolerance.py`.
    responsive: list[int] = field(default_factory=list)
    full: list[int] = field(default_factory=list)
    # Only from a leader: the followers that are far behind
    lagging: list[int] = field(default_factory=list)
    alarms: list[str] = field(default_factory=list)
    # A limit of 0 means that there is none.
    data_bytes: int = 0
    quota_bytes: int = 0
    memory_bytes: int = 0
    memory_limit: int = 0
    disk_seconds: float = 0.0
    # The certificate file that expires first
    certificate: str = ""
    certificate_expiry: float = 0.0
    # An interval of 0 means that this kind of backup is disabled.
    backup_interval: float = 0.0
    backup_time: float = 0.0
    changes_interval: float = 0.0
    changes_time: float = 0.0
    backup_failures: int = 0

    def encode(self) -> bytes:
        """Return the report as JSON."""
        return json.dumps(asdict(self)).encode()

    @staticmethod
    def decode(data: bytes) -> "Report | None":
        """Return the report in some JSON, or None if it is invalid.

        Fields may be missing or unknown, so that releases can add some.
        """
        try:
            values = json.loads(data)
        except (ValueError, RecursionError):
            return None
        if not isinstance(values, dict):
            return None
        report = Report()
        for name in values.keys() & {it.name for it in fields(Report)}:
            value = values[name]
            items = value if isinstance(value, list) else []
            kind = str if name == "alarms" else int
            if not _is_valid(value, type(getattr(report, name))):
                return None
            if not all(_is_valid(item, kind) for item in items):
                return None
            setattr(report, name, value)
        return report


def _is_valid(value: object, kind: type) -> bool:
    is_in_range = not isinstance(value, int | float) or -(2**64) < value < 2**64
    return type(value) is kind and is_in_range


class Reporter:
    """Creates the reports of this member."""

    # A follower that lacks more entries than this is far behind.
    MAX_ENTRIES_BEHIND: Final = 5000

    def __init__(self, server: MemberServer, alarms: Alarms, metrics: Collect) -> None:
        """`metrics` has those of certificates and backups, which the alerts use, too."""
        self._server = server
        self._alarms = alarms
        self._metrics = metrics
        # The number and the total duration of all log writes, at recent moments
        self._disk: deque[tuple[int, float]] = deque([(0, 0.0)], maxlen=_DISK_SAMPLES)

    def start(self) -> None:
        """Sample the disk latency regularly."""
        self._disk.append(self._disk_totals())
        self._server.call_later(_DISK_SAMPLE_SECONDS, self.start)

    def _disk_totals(self) -> tuple[int, float]:
        writes = self._server.node.disk_durations.writes
        return sum(writes.counts), writes.total_seconds

    def _disk_seconds(self) -> float:
        (count, seconds), (old_count, old_seconds) = self._disk_totals(), self._disk[0]
        writes = count - old_count
        return (seconds - old_seconds) / writes if writes >= _MIN_DISK_WRITES else 0.0

    def report(self) -> Report:
        """Return the current state."""
        server, budget = self._server, self._server.budget
        status, now = server.node.core.status(), server.wall_clock()
        rows = {it.name: list(it.rows) for it in self._metrics() if isinstance(it, Metric)}

        def backup(name: str) -> float:
            return float(sum(value for _, value in rows.get(f"pyetcd_backup_{name}", [])))

        expiries = rows.get("pyetcd_certificate_expiry_timestamp_seconds", [])
        (certificate,), expiry = min(expiries, key=lambda row: row[1], default=(("",), 0))
        oldest_current = status.commit_index - self.MAX_ENTRIES_BEHIND
        return Report(
            id=server.member_id,
            version=VERSION,
            now=now / 1e9,
            uptime=(now - server.started_at) / 1e9,
            term=server.term,
            leader=server.leader,
            problem=server.failure or ("" if server.is_ready else server.start_problem),
            responsive=sorted(responsive_members(server)),
            full=sorted(full_members(server)),
            lagging=[id for id, it in status.followers.items() if it.match_index < oldest_current],
            alarms=sorted(set(self._alarms())),
            data_bytes=budget.size,
            quota_bytes=budget.quota % UNLIMITED,
            memory_bytes=anonymous_memory(),
            memory_limit=budget.memory_limit % UNLIMITED,
            disk_seconds=self._disk_seconds(),
            certificate=certificate,
            certificate_expiry=float(expiry),
            backup_interval=backup("interval_seconds"),
            backup_time=backup("last_success_timestamp_seconds"),
            changes_interval=backup("changes_interval_seconds"),
            changes_time=backup("changes_last_success_timestamp_seconds"),
            backup_failures=math.floor(backup("failures_total")),
        )
