"""Derives a member's budgets from its container's memory limit, and tracks changes to that limit.

The top quarter of the limit is headroom. The process, its data and its history share the rest:

    | process | data and history | connections | history | slack | requests being processed |
                                 ^ ceiling: 1/2      1/8     1/8    1/4 of the headroom

The quota counts each key at slightly more than its size, which is accurate for large values. Small
keys or a fragmented heap can need up to 50% more. Rather than always assume the worst case, the
guard measures the process whenever the data has grown. If the process has reached the ceiling, the
budgets are capped at what the member currently holds. Readers cannot cause such a cap, because only
writes trigger the measurement and it excludes connection memory.
"""

import logging
from collections.abc import Callable
from typing import Final, NamedTuple

from pyetcd.config import Config
from pyetcd.http.budget import ConnectionBudget
from pyetcd.server.budget import UNLIMITED
from pyetcd.server.server import MemberServer
from pyetcd.system.memory import anonymous_memory, keep_large_buffers, release_free_memory

log = logging.getLogger(__name__)

# The minimum headroom, needed because even small containers get large requests. The headroom never
# exceeds half the memory limit, however, or a container below 96 MiB could hold no data.
MIN_HEADROOM_BYTES: Final = 64 << 20
# The memory set aside for the process itself. It is deliberately a little less than an empty member
# needs, because an overestimate would make the member reject data that fits.
PROCESS_BYTES: Final = 24 << 20
# The process is measured whenever data and history have grown by this much, which is too little to
# endanger the headroom, and spares small writes the cost of a measurement.
MEASURED_BYTES: Final = 1 << 20


class Plan(NamedTuple):
    """How a memory limit is divided, in bytes."""

    # The memory that the process may use, excluding its connections
    ceiling: int
    # The part of the ceiling that is available to data and history
    capacity: int
    # How far the history may exceed the ceiling, and also the cap on `StateBudget.slack`
    margin: int
    # The memory guaranteed to connections, even if the data has reached the ceiling
    connections: int


def plan_for(limit: int) -> Plan:
    headroom = min(max(limit // 4, MIN_HEADROOM_BYTES), limit // 2)
    ceiling, margin = limit - headroom, headroom // 8
    return Plan(ceiling, max(ceiling - PROCESS_BYTES, margin), margin, headroom // 2)


class MemoryGuard:
    """Sets the budgets of a member that runs alone in its process."""

    def __init__(
        self,
        server: MemberServer,
        config: Config,
        connections: ConnectionBudget,
        read_limit: Callable[[], int | None],
        measure: Callable[[], int] = anonymous_memory,
    ) -> None:
        """`read_limit` returns None if there is no limit, and `measure` returns 0 on failure."""
        self._server = server
        self._budget = server.budget
        self._config = config
        self._connections = connections
        self._read_limit = read_limit
        self._measure = measure
        self._plan = plan_for(UNLIMITED)
        # The bytes available to data and history; lowered if they use more memory than estimated
        self._capacity = UNLIMITED
        # The bytes that the quota counts although they occupy no memory, which enlarge the quota
        self._overcounted = 0
        # The process memory usage at or above which the capacity is lowered
        self._mark = UNLIMITED
        # The smallest combined size of data and history since the process was last measured
        self._measured_at = 0
        # The peak size of data and history since `_recover` last returned memory to the kernel
        self._largest = 0

    def start(self) -> None:
        """Apply the plan, and keep it up to date."""
        self._follow_limit()
        self._budget.listeners.insert(0, self._on_update)
        self._budget.periodic.append(self._on_timer)

    # --------------------------------------------------------------------------------- the plan

    def _follow_limit(self) -> None:
        budget = self._budget
        limit = self._read_limit() or UNLIMITED
        if limit == budget.memory_limit:
            return
        budget.memory_limit = limit
        keep_large_buffers(limit)
        self._plan = plan = plan_for(limit)
        self._mark = plan.ceiling
        self._set_capacity(UNLIMITED if limit == UNLIMITED else plan.capacity)
        self._resize_connections(self._own_memory())
        connections = f"{self._connections.limit >> 20} MiB"
        if (least := self._connection_limit(0)) < self._connections.limit:
            connections += f" ({least >> 20} MiB when the quota is full)"
        log.info(
            "memory plan for %s: storage quota %s, history %d MiB, connections %s",
            "no limit" if limit == UNLIMITED else f"a limit of {limit >> 20} MiB",
            "unlimited" if budget.quota == UNLIMITED else f"{budget.quota >> 20} MiB",
            budget.history_limit >> 20,
            connections,
        )
        self._warn_of_flags(limit)

    def _warn_of_flags(self, limit: int) -> None:
        budget, config = self._budget, self._config
        text = "the memory limit of this container is %d MiB, which leaves %d MiB for --%s: %s"
        if config.is_quota_given and budget.is_limited_by_memory:
            remedy = "the lower quota applies; raise the memory limit, or remove the flag"
            log.warning(text, limit >> 20, budget.quota >> 20, "quota-backend-bytes", remedy)
        left = self._plan.connections + self._plan.capacity + self._overcounted - budget.quota
        if config.is_connection_quota_given and left < config.connection_quota_bytes:
            remedy = "clients can exhaust the memory; raise the limit, or remove the flag"
            log.warning(text, limit >> 20, left >> 20, "quota-connection-bytes", remedy)

    def _set_capacity(self, capacity: int) -> None:
        self._capacity = capacity
        self._budget.limit_to(min(capacity + self._overcounted, UNLIMITED), self._plan.margin)

    def _resize_connections(self, own_memory: int) -> None:
        self._connections.resize(self._connection_limit(max(self._plan.ceiling - own_memory, 0)))

    def _connection_limit(self, unused: int) -> int:
        """Return the connection budget, including half the `unused` bytes below the ceiling."""
        config = self._config
        if config.is_connection_quota_given:
            return config.connection_quota_bytes
        planned = max(self._plan.connections + unused // 2, config.min_connection_quota_bytes)
        return min(planned, config.connection_quota_bytes)

    # ----------------------------------------------------------------------------- measurements

    def _own_memory(self) -> int:
        """Return the memory the process would use during a snapshot, excluding connections."""
        copied = sum(state.copied_size for state in self._server.applier.states)
        return self._measure() - self._connections.used + copied

    def _data_size(self) -> int:
        return self._budget.size - self._overcounted

    def _on_update(self) -> None:
        budget = self._budget
        if budget.memory_limit == UNLIMITED:
            return
        overcounted = sum([state.overcounted_size for state in self._server.applier.states])
        if overcounted != self._overcounted:
            self._overcounted = overcounted
            self._set_capacity(self._capacity)
        total = self._data_size() + budget.history_size
        if total < self._measured_at + MEASURED_BYTES:
            self._measured_at = min(self._measured_at, total)
            return
        self._measured_at, self._largest = total, max(self._largest, total)
        # Skip the measurement during log replay, when the log itself inflates memory usage.
        if self._server.is_ready:
            if (own := self._own_memory()) >= self._mark:
                release_free_memory()
                if (own := self._own_memory()) >= self._mark:
                    self._stop_growth(total, own)
            self._resize_connections(own)

    def _stop_growth(self, total: int, own_memory: int) -> None:
        budget, plan, quota = self._budget, self._plan, self._budget.quota
        # The process reuses freed memory, so only further growth justifies another reduction.
        self._mark = own_memory + plan.margin
        # Subtract the memory used above the ceiling from the history budget.
        fitting = max(total - (own_memory - plan.ceiling), self._data_size() + plan.margin)
        # Overwriting a key needs some free quota, so leave a little even if there is no history.
        held = max(total, self._data_size() + plan.margin // 4)
        self._set_capacity(max(min(fitting, held, self._capacity), plan.margin))
        if budget.quota < quota:
            budget.refusals.warning(
                "this member uses %d MiB of its memory limit of %d MiB, so it lowers its storage"
                " quota to %d MiB: delete keys or raise the memory limit",
                own_memory >> 20,
                budget.memory_limit >> 20,
                budget.quota >> 20,
            )

    def _on_timer(self) -> None:
        if not self._measure():
            return  # The process is probably out of file descriptors and cannot read the limit.
        self._follow_limit()
        if self._budget.memory_limit != UNLIMITED:
            if self._capacity < self._plan.capacity:
                self._recover()
            self._resize_connections(self._own_memory())

    def _recover(self) -> None:
        """Raise a previously lowered capacity to make use of memory that has been freed."""
        budget, plan = self._budget, self._plan
        total = self._data_size() + budget.history_size
        # Releasing memory blocks the event loop, so do it only when it is likely to help.
        if total + plan.margin < self._largest or self._data_size() + plan.margin > self._capacity:
            self._largest = total
            release_free_memory()
        if (unused := plan.ceiling - self._own_memory()) > plan.margin:
            self._mark = plan.ceiling
            self._set_capacity(min(max(total + unused, self._capacity), plan.capacity))
