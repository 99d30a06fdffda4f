"""Measures how much of its time a member spends waiting for a CPU.

A timer fires late if the process is either busy or not running. Subtracting the CPU time that it
has used leaves the latter, whether the cause is a CPU limit, other processes or a hypervisor.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from pyetcd.base.scheduler import CallLater
from raft import DiskDurations

log = logging.getLogger(__name__)

REMEDY: Final = (
    "Raise or remove the CPU limit, or check the machine for other load, swapping and exhausted"
    " CPU credits. `pyetcdctl top` shows the busiest clients."
)

# The usual time between samples. If it were a multiple of the 100 ms period of CPU limits,
# every sample could fall into the part of that period in which the process runs.
_IDLE_SECONDS: Final = 0.53
# A wait is followed by this many samples at short intervals, which miss little of the next wait.
_CLOSE_SAMPLES: Final = 15
_CLOSE_SECONDS: Final = 0.01
# Shorter waits come from ordinary scheduling or from coarse timers.
_MIN_WAIT_SECONDS: Final = 0.02
# The most that one sample counts, so that a single long pause is not a lasting shortage
_MAX_SAMPLE_SECONDS: Final = 2.0
# A member is short of CPU if it has waited for this share of the last few seconds, and starved if
# it has also waited for the second share of a longer period.
_SHORT_SECONDS: Final = 3.0
_SHORT_SHARE: Final = 1 / 3
_STARVED_SECONDS: Final = 30.0
_STARVED_SHARE: Final = 1 / 2
# A disk write passes between threads, so its duration can include this many waits.
_WAITS_PER_WRITE: Final = 4
# How many writes it takes to replace the median of the last five, including one in progress
_FRESH_WRITES: Final = 4
_REMIND_SECONDS: Final = 60.0


class _Wait(NamedTuple):
    ended_at: float
    seconds: float


class _Window:
    """The waits that ended within the last `seconds`."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self.waits: deque[_Wait] = deque()
        self.share = 0.0

    def advance(self, now: float, waited: float) -> None:
        if waited:
            self.waits.append(_Wait(now, waited))
            self.share += waited / self._seconds
        while self.waits and self.waits[0].ended_at <= now - self._seconds:
            self.share -= self.waits.popleft().seconds / self._seconds


class CpuMeter:
    """Reports no shortage until it is started."""

    def __init__(self, disk: DiskDurations) -> None:
        self._disk = disk
        self._recent = _Window(_SHORT_SECONDS)
        self._lasting = _Window(_STARVED_SECONDS)
        # The total duration of all samples, which is the clock of both windows
        self._counted = 0.0
        self._remind_at = 0.0
        # How much the last shortage may have added to a disk write, and up to which write
        self._disk_error = 0.0
        self._distorted_writes = 0

    @property
    def is_short(self) -> bool:
        """Whether waiting for a CPU explains this member's current delays."""
        return self._recent.share >= _SHORT_SHARE

    @property
    def starved_share(self) -> float:
        """The share of its time that this member waits in a lasting shortage, or else 0."""
        share = min(self._lasting.share, 1.0)
        return share if self.is_short and share >= _STARVED_SHARE else 0.0

    @property
    def disk_seconds(self) -> float:
        """The latency of recent disk writes, or 0 if waiting for a CPU can explain it."""
        disk = self._disk
        is_distorted = self.is_short or sum(disk.writes.counts) < self._distorted_writes
        return 0.0 if is_distorted and disk.write_seconds < self._disk_error else disk.write_seconds

    def start(self, call_later: CallLater, cpu_clock: Callable[[], float]) -> None:
        """Start sampling. `cpu_clock` returns the CPU seconds that the process has used."""
        clock = asyncio.get_running_loop().time

        def begin(close_samples: int) -> None:
            delay = _CLOSE_SECONDS if close_samples > 0 else _IDLE_SECONDS
            began, used = clock(), cpu_clock()

            def end() -> None:
                seconds = clock() - began
                waited = seconds - delay - (cpu_clock() - used)
                has_waited = waited >= _MIN_WAIT_SECONDS
                self._add(seconds, waited if has_waited else 0.0)
                begin(_CLOSE_SAMPLES if has_waited else close_samples - 1)

            call_later(delay, end)

        begin(0)

    def _add(self, seconds: float, waited: float) -> None:
        if seconds > _MAX_SAMPLE_SECONDS:
            seconds, waited = _MAX_SAMPLE_SECONDS, waited / seconds * _MAX_SAMPLE_SECONDS
        self._counted += seconds
        for window in (self._recent, self._lasting):
            window.advance(self._counted, waited)
        if waited and self.is_short:
            self._disk_error = _WAITS_PER_WRITE * max(wait.seconds for wait in self._recent.waits)
            self._distorted_writes = sum(self._disk.writes.counts) + _FRESH_WRITES
        if self.starved_share and self._counted >= self._remind_at:
            self._remind_at = self._counted + _REMIND_SECONDS
            log.warning("%s %s", describe_starvation("this member", self.starved_share), REMEDY)


def describe_starvation(name: str, share: float) -> str:
    return (
        f"{name} is starved of CPU: it was unable to run for {share:.0%} of the last"
        f" {_STARVED_SECONDS:g} s."
    )
