"""Chooses a member's memory limit, from its container or its machine, and divides it.

The top quarter of the limit is headroom. The process, its log and its data share the rest:

    | process | log | quota | connections | history | slack | requests being processed |
                            ^ ceiling: 1/2      1/8     1/8    1/4 of the headroom

The history also uses whatever the others leave free below the ceiling.
"""

from typing import Final, NamedTuple

from pyetcd.config import Config
from pyetcd.server.memory.budget import UNLIMITED
from pyetcd.server.memory.log_size import MAX_KEPT_BYTES, fit_to_memory

# The minimum headroom, needed because even small containers get large requests. The headroom never
# exceeds half the memory limit, however, or a container below 96 MiB could hold no data.
MIN_HEADROOM_BYTES: Final = 64 << 20
# The least that the process itself needs. TLS, peers and backups add about a third.
PROCESS_BYTES: Final = 24 << 20
# What backups to S3 add to that: the library, and the parts that are being uploaded
S3_BYTES: Final = 29 << 20
# The quota counts about this share of the memory that small keys need.
COUNTED_SHARE: Final = 0.85
# The operating system gets a quarter of a machine's memory, within these bounds.
MIN_SYSTEM_BYTES: Final = 128 << 20
MAX_SYSTEM_BYTES: Final = 1 << 30


class Plan(NamedTuple):
    """How a memory limit is divided, in bytes."""

    limit: int
    # The machine's total memory if the limit is derived from it, and otherwise 0
    machine: int
    # The memory that the process may use, excluding its connections
    ceiling: int
    # The most that data and history can get, if the process is small and its log is empty
    capacity: int
    # How far the history may exceed the ceiling, and also the cap on `StateBudget.slack`
    margin: int
    # The memory guaranteed to connections, even if the data has reached the ceiling
    connections: int
    # The memory for recent log entries, which the Raft log and the backups share
    log: int
    # The data that fits even if the log is full
    quota: int

    @property
    def peak(self) -> int:
        """The memory that the process may use while it handles requests, excluding connections."""
        return self.ceiling + 2 * self.margin

    def quota_for(self, initial_size: int) -> int:
        """Return a quota that lets existing data grow a little, as far as the memory holds it."""
        # Leave a quarter free, so that an upgrade causes no warning about the quota.
        quota = max(self.quota, min(initial_size * 4 // 3, self.capacity))
        return max(quota, self.least_quota(initial_size))

    def least_quota(self, initial_size: int) -> int:
        """Return the quota that existing data gets even if the process exceeds the plan.

        Only a machine allows that, because its limit is an estimate that nothing enforces.
        """
        largest = self.machine - MIN_SYSTEM_BYTES // 2 - PROCESS_BYTES
        return min(initial_size + 2 * self.margin, largest) if self.machine else 0

    def initial_quota(self, config: Config, size: int, overcounted: int) -> int:
        """Return the quota of a member that starts with `size` bytes; see `MemoryGuard`."""
        configured = config.quota_bytes if config.quota_bytes >= 0 else UNLIMITED
        if self.machine and config.is_quota_given:
            return configured
        return min(configured, self.quota_for(size - overcounted) + overcounted)

    def describe(self) -> str:
        if self.machine:
            system = (self.machine >> 20) - (self.limit >> 20)
            return f"a machine with {self.machine >> 20} MiB, less {system} MiB for the system"
        return "no limit" if self.limit == UNLIMITED else f"a limit of {self.limit >> 20} MiB"


def choose_plan(config: Config, container: int | None, machine: int | None) -> Plan:
    """Plan for the container's limit or the machine's memory, whichever is lower.

    A machine that is large enough for the configured quotas imposes no limit.
    """
    limit = container or UNLIMITED
    s3_bytes = S3_BYTES if config.backups is not None and config.backups.is_object_store else 0
    if not machine or limit < machine or machine >= _needed_memory(config):
        return plan_for(limit, 0, s3_bytes)
    system = min(max(machine // 4, MIN_SYSTEM_BYTES), MAX_SYSTEM_BYTES, machine // 2)
    return plan_for(machine - system, machine, s3_bytes)


def plan_for(limit: int, machine: int = 0, s3_bytes: int = 0) -> Plan:
    headroom = min(max(limit // 4, MIN_HEADROOM_BYTES), limit // 2)
    ceiling, margin = limit - headroom, headroom // 8
    capacity = max(ceiling - PROCESS_BYTES, margin)
    log = fit_to_memory(MAX_KEPT_BYTES, limit)
    free = capacity - PROCESS_BYTES // 3 - log
    # Large values must fit below the ceiling, and small keys below the peak.
    # S3 counts only against the peak, as a small container has too little below its ceiling.
    quota = max(min(free, int(COUNTED_SHARE * (free + 2 * margin - s3_bytes))), margin)
    return Plan(limit, machine, ceiling, capacity, margin, headroom // 2, log, quota)


def _needed_memory(config: Config) -> int:
    """Return the memory that the manual asks for to fill both quotas."""
    if config.quota_bytes < 0:
        return UNLIMITED
    return 3 * config.quota_bytes + config.connection_quota_bytes + (256 << 20)
