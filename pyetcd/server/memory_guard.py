"""Sets a member's budgets from its memory plan, and follows changes to the limit and the usage.

The quota counts each key at slightly more than its size, which is accurate for large values. Small
keys or a fragmented heap can need up to 50% more. Rather than always assume the worst case, the
guard measures the process whenever the data has grown. At the plan's ceiling, the history gives way
to the data. Operators rely on the quota, so it is lowered only as a last resort, at the plan's
peak. Readers cannot cause either, because only writes trigger the measurement and it excludes
connection memory.
"""

import logging
from collections.abc import Callable
from typing import Final

from pyetcd.base.system.memory import anonymous_memory, keep_large_buffers, release_free_memory
from pyetcd.config import Config
from pyetcd.http.budget import ConnectionBudget
from pyetcd.server.memory.budget import UNLIMITED
from pyetcd.server.memory.initial_size import InitialSize
from pyetcd.server.memory.plan import choose_plan, plan_for
from pyetcd.server.server import MemberServer

log = logging.getLogger(__name__)

# The process is measured whenever data and history have grown by this much, which is too little to
# endanger the headroom, and spares small writes the cost of a measurement.
MEASURED_BYTES: Final = 1 << 20
# The most memory that a freshly started member needs for each byte that its budgets count
_MAX_OVERHEAD: Final = 1.5


class MemoryGuard:
    """Sets the budgets of a member that runs alone in its process."""

    def __init__(
        self,
        server: MemberServer,
        config: Config,
        connections: ConnectionBudget,
        read_limit: Callable[[], int | None],
        read_machine: Callable[[], int | None],
        measure: Callable[[], int] = anonymous_memory,
    ) -> None:
        """Create a guard without starting it.

        `read_limit` returns the container's limit, and `read_machine` the machine's memory, or None
        if there is none. `measure` returns 0 on failure.
        """
        self._server = server
        self._budget = server.budget
        self._config = config
        self._connections = connections
        self._read_limit = read_limit
        self._read_machine = read_machine
        self._measure = measure
        self._initial = InitialSize(config)
        self._plan = plan_for(UNLIMITED)
        # The bytes available to data and history; lowered if they use more memory than estimated
        self._capacity = UNLIMITED
        # The data that still fitted when the process reached the plan's peak
        self._lowered_quota = UNLIMITED
        # The bytes that the quota counts although they occupy no memory, which enlarge the quota
        self._overcounted = 0
        # The process memory usage at or above which the capacity is lowered
        self._mark = UNLIMITED
        # The smallest combined size of data and history since the process was last measured
        self._measured_at = 0
        # The peak size of data and history since `_recover` last returned memory to the kernel
        self._largest = 0
        # The same since the start
        self._peak = 0

    def start(self) -> None:
        """Apply the plan, and keep it up to date."""
        self._follow_limit()
        self._budget.listeners.insert(0, self._on_update)
        self._budget.periodic.append(self._on_timer)
        self._budget.is_nearly_out_of_memory = self._is_nearly_out_of_memory

    def stop(self) -> None:
        self._initial.stop()

    # --------------------------------------------------------------------------------- the plan

    def _follow_limit(self) -> None:
        budget = self._budget
        plan = choose_plan(self._config, self._read_limit(), self._read_machine())
        if plan == self._plan:
            return
        self._plan, self._mark, self._lowered_quota = plan, plan.ceiling, UNLIMITED
        budget.memory_limit, budget.machine_memory = plan.limit, plan.machine
        keep_large_buffers(plan.limit)
        self._set_capacity(UNLIMITED if plan.limit == UNLIMITED else plan.capacity)
        self._resize_connections(self._own_memory())
        connections = f"{self._connections.limit >> 20} MiB"
        if (least := self._connection_limit(0)) < self._connections.limit:
            connections += f" ({least >> 20} MiB when the quota is full)"
        log.info(
            "memory plan for %s: storage quota %s, history %d MiB, connections %s",
            plan.describe(),
            "unlimited" if budget.quota == UNLIMITED else f"{budget.quota >> 20} MiB",
            budget.history_limit >> 20,
            connections,
        )
        self._warn_of_flags()

    def _warn_of_flags(self) -> None:
        budget, config, plan = self._budget, self._config, self._plan
        capacity = plan.quota + self._overcounted
        host = "machine" if plan.machine else "container"
        memory = (plan.machine or plan.limit) >> 20
        text = f"--%s is %s, but this {host} ({memory} MiB) fits at most %d MiB; %s"
        more_memory = "add memory" if plan.machine else "raise the memory limit"
        remedy = f"lower or remove the flag, or {more_memory}"
        if config.is_quota_given and plan.limit < UNLIMITED and capacity < budget.configured_quota:
            value, advice = f"{budget.configured_quota >> 20} MiB", remedy
            if budget.configured_quota == UNLIMITED:  # No amount of memory would be enough.
                value = f"{config.quota_bytes} (no limit)"
                advice = "set a quota that fits, or remove the flag"
            if not plan.machine:
                advice = f"the lower quota applies until you {advice}"
            log.warning(text, "quota-backend-bytes", value, capacity >> 20, advice)
        left = plan.connections + max(capacity - budget.quota, 0)
        if config.is_connection_quota_given and left < config.connection_quota_bytes:
            value = f"{config.connection_quota_bytes >> 20} MiB"
            log.warning(text, "quota-connection-bytes", value, left >> 20, remedy)

    def _follow_initial_size(self) -> None:
        self._initial.update(self._data_size(), self._plan, has_alarm=self._budget.has_alarm)
        self._set_capacity(self._capacity)
        if not self._server.is_ready:
            return
        self._initial.finish()
        if self._budget.quota > self._plan.capacity + self._overcounted:
            log.warning(
                "the memory of this machine is %d MiB, which is safe for %d MiB of data, but the"
                " storage quota is %d MiB because this member already had %d MiB: add memory, or"
                " delete keys",
                self._plan.machine >> 20,
                (self._plan.quota + self._overcounted) >> 20,
                self._budget.quota >> 20,
                self._initial.size >> 20,
            )

    @property
    def _has_derived_quota(self) -> bool:
        """Whether the memory determines the storage quota."""
        if self._plan.machine:
            return not self._config.is_quota_given
        return self._plan.quota < self._budget.configured_quota

    def _set_capacity(self, capacity: int) -> None:
        self._capacity = capacity
        capacity = min(capacity + self._overcounted, UNLIMITED)
        self._budget.limit_to(capacity, self._plan.margin, self._quota())

    def _quota(self) -> int:
        """Return the largest storage quota that the memory allows."""
        plan, size = self._plan, self._initial.size
        # A machine's limit is only an estimate, so it yields to an explicit quota.
        if plan.limit == UNLIMITED or (plan.machine and self._config.is_quota_given):
            return UNLIMITED
        lowered = max(self._lowered_quota, plan.least_quota(size))
        return min(plan.quota_for(size), lowered) + self._overcounted

    def _resize_connections(self, own_memory: int) -> None:
        self._connections.resize(self._connection_limit(self._plan.ceiling - own_memory))

    def _connection_limit(self, unused: int) -> int:
        """Return the connection budget, given the `unused` bytes below the ceiling.

        Connections get half of those, and give up half of what the process uses above it.
        """
        config = self._config
        if config.is_connection_quota_given:
            return config.connection_quota_bytes
        planned = max(self._plan.connections + unused // 2, config.min_connection_quota_bytes)
        return min(planned, config.connection_quota_bytes)

    # ----------------------------------------------------------------------------- measurements

    def _own_memory(self) -> int:
        """Return the memory the process would use during a snapshot, excluding connections.

        A burst of writes briefly takes the log above its planned size, which is excluded too, as
        far as the headroom allows.
        """
        backlog = max(self._server.node.core.log.size_since(0) - self._plan.log, 0)
        backlog = min(backlog, 2 * self._plan.margin)
        copied = sum(state.copied_size for state in self._server.applier.states)
        return self._measure() - self._connections.used - backlog + copied

    def _is_nearly_out_of_memory(self) -> bool:
        return self._measure() > self._plan.limit - 2 * self._plan.margin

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
        if not self._initial.is_final and self._has_derived_quota:
            self._follow_initial_size()
        total = self._data_size() + budget.history_size
        if total < self._measured_at + MEASURED_BYTES:
            self._measured_at = min(self._measured_at, total)
            return
        self._measured_at, self._largest = total, max(self._largest, total)
        self._peak = max(self._peak, total)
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
        if own_memory < plan.peak:
            self._mark = min(self._mark, plan.peak)
        else:
            fitting = self._fitting_size(total, own_memory - plan.peak)
            self._lowered_quota = min(fitting, self._lowered_quota)
        capacity = self._fitting_size(total, own_memory - plan.ceiling)
        self._set_capacity(min(capacity, self._capacity))
        self._check_fragmentation(own_memory)
        if budget.quota < quota:
            if plan.machine:
                usage = "this member uses %d MiB of its machine's memory of %d MiB"
            else:
                usage = "this member uses %d MiB of its memory limit of %d MiB"
            budget.refusals.warning(
                usage + ", so it lowers its storage quota to %d MiB: %s",
                own_memory >> 20,
                (plan.machine or plan.limit) >> 20,
                budget.quota >> 20,
                budget.memory_remedy,
            )

    def _fitting_size(self, total: int, excess: int) -> int:
        """Return the `total` of data and history, less up to `excess` bytes of the history."""
        data, margin = self._data_size(), self._plan.margin
        # Overwriting a key needs some free quota, so leave a little even if there is no history.
        held = max(total, data + margin // 4)
        return max(min(max(total - excess, data + margin), held), margin)

    def _check_fragmentation(self, own_memory: int) -> None:
        """Record whether a restart would free memory, and whether it would raise the quota.

        A few surviving objects can pin the memory of many deleted ones, and Python cannot reuse it
        for larger values. A process that never held more data would be as large after a restart.
        """
        budget, plan = self._budget, self._plan
        total = self._data_size() + budget.history_size
        unexplained = own_memory - _MAX_OVERHEAD * (plan.ceiling - plan.capacity + total)
        budget.holds_freed_memory = min(unexplained, self._peak - total) > 2 * plan.margin
        full_quota = min(budget.configured_quota, plan.quota + self._overcounted)
        budget.is_fragmented = budget.holds_freed_memory and budget.quota < full_quota

    def _on_timer(self) -> None:
        if not self._measure():
            return  # The process is probably out of file descriptors and cannot read the limit.
        self._follow_limit()
        if self._budget.memory_limit != UNLIMITED:
            if self._mark > self._plan.ceiling or self._capacity < self._plan.capacity:
                self._recover()
            self._resize_connections(self._own_memory())
        self._check_fragmentation(self._own_memory())

    def _recover(self) -> None:
        """Raise a lowered capacity and quota to make use of memory that has been freed."""
        budget, plan = self._budget, self._plan
        total = self._data_size() + budget.history_size
        # Releasing memory blocks the event loop, so do it only when it is likely to help.
        if total + plan.margin < self._largest or self._data_size() + plan.margin > self._capacity:
            self._largest = total
            release_free_memory()
        own, capacity = self._own_memory(), self._capacity
        if plan.peak - own > plan.margin:
            self._mark, self._lowered_quota = min(self._mark, plan.peak), UNLIMITED
        if (unused := plan.ceiling - own) > plan.margin:
            self._mark = plan.ceiling
            capacity = min(max(total + unused, capacity), plan.capacity)
        self._set_capacity(capacity)
