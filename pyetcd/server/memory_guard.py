"""Lowers a member's budgets before it reaches the memory limit of its container.

How much memory a byte of data needs depends on the size of the keys and on the allocator, so the
guard measures it. When the process reaches three quarters of the limit, the budgets shrink to what
the member holds at that moment. From there on, everything works as with a smaller quota: the
history is compacted, and the alarm NOSPACE stays active until keys are deleted. The last quarter is
for the writes in flight, and for the log that a restart has to replay.
"""

import logging
from collections.abc import Callable
from typing import Final

from pyetcd.config import Config
from pyetcd.server.budget import UNLIMITED, Budget
from pyetcd.system.memory import anonymous_memory, release_free_memory

log = logging.getLogger(__name__)

CHECK_SECONDS: Final = 2.0
# Shares of the limit: where the budgets shrink, and how much more shrinks them again. They are
# restored two steps below the first threshold.
_HIGH: Final = 0.75
_STEP: Final = 0.04
# Requests in flight and the log do not get smaller with the limit, so a small container keeps more
# than a quarter free: this much, but at most half.
_MIN_HEADROOM_BYTES: Final = 64 << 20
# During a shortage, how often freed memory is returned to the kernel. That blocks the event loop.
_RELEASE_SECONDS: Final = 20.0
# The memory is measured again whenever the data has changed by this much.
_MEASURED_BYTES: Final = 1 << 20
# Data of this size is not the reason for a shortage.
_MIN_BUDGET_BYTES: Final = 4 << 20
# The formula in docs/limits.md
_QUOTA_FACTOR: Final = 3
_BASE_BYTES: Final = 256 << 20


def memory_needed(config: Config) -> int:
    """Return the memory that a member needs when all of its budgets are full."""
    return _QUOTA_FACTOR * config.quota_bytes + config.connection_quota_bytes + _BASE_BYTES


def quota_warning(config: Config, limit: int) -> str:
    """Return a warning if the quota cannot fit into a memory limit; otherwise ""."""
    needed = memory_needed(config)
    if config.quota_bytes >= 0 and needed <= limit:
        return ""
    need = f"need up to {needed >> 20} MiB" if config.quota_bytes >= 0 else "set no limit"
    return (
        f"the memory limit of this container is {limit >> 20} MiB, but --quota-backend-bytes and"
        f" --quota-connection-bytes {need}: the alarm NOSPACE may be raised before the quota is"
        " reached; lower the quotas or raise the memory limit"
    )


class MemoryGuard:
    """Compares the memory of this process with its limit."""

    def __init__(
        self,
        budget: Budget,
        limit: int,
        call_later: Callable[[float, Callable[[], object]], None],
        measure: Callable[[], int] = anonymous_memory,
    ) -> None:
        self._budget = budget
        self._limit = limit
        self._call_later = call_later
        self._measure = measure
        self._high = max(min(_HIGH * limit, limit - _MIN_HEADROOM_BYTES), limit / 2)
        # The memory at which the budgets shrink next
        self._threshold = self._high
        # The size of state and history that is known to fit
        self._fitting = UNLIMITED
        # Their size at the last measurement
        self._measured_at = 0
        self._next_release = 0.0

    def start(self) -> None:
        """Measure whenever the data has grown, and every few seconds."""
        self._budget.memory_limit = self._limit
        self._budget.listeners.insert(0, self._on_update)
        self._call_later(CHECK_SECONDS, self._on_timer)

    def _on_update(self) -> None:
        total = self._budget.size + self._budget.history_size
        if abs(total - self._measured_at) >= _MEASURED_BYTES:
            self._check()

    def _on_timer(self) -> None:
        self._call_later(CHECK_SECONDS, self._on_timer)
        now = self._budget.clock()
        if self._fitting != UNLIMITED and now >= self._next_release:
            self._next_release = now + _RELEASE_SECONDS
            release_free_memory()
        self._check()
        self._budget.update()

    def _check(self) -> None:
        budget = self._budget
        total = self._measured_at = budget.size + budget.history_size
        used = self._measure()
        if used >= self._threshold:
            release_free_memory()
            # Unless that has freed a whole step, the next write would repeat it.
            if (used := self._measure()) >= self._threshold - _STEP * self._limit:
                self._shrink(total, used)
        elif self._fitting != UNLIMITED and used < self._high - 2 * _STEP * self._limit:
            log.info("the memory is down to %d MiB; the full quota applies again", used >> 20)
            self._fitting, self._threshold = UNLIMITED, self._high
            budget.limit_to(UNLIMITED)

    def _shrink(self, total: int, used: int) -> None:
        self._fitting = max(min(total, self._fitting * 4 // 5), _MIN_BUDGET_BYTES)
        self._threshold = max(used, self._threshold) + _STEP * self._limit
        self._budget.limit_to(self._fitting)
        log.warning(
            "this member uses %d MiB of its memory limit of %d MiB, so it limits data and history"
            " to %d MiB: delete keys or raise the memory limit",
            used >> 20,
            self._limit >> 20,
            self._fitting >> 20,
        )
