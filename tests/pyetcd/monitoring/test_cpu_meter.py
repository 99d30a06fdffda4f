"""The meter tells a starved process from a busy or briefly paused one, on an imitated scheduler."""

from collections.abc import Callable
from unittest.mock import Mock, patch

import pytest

from pyetcd.monitoring.cpu_meter import CpuMeter
from raft.durations import DiskDurations


class Process:
    def __init__(self) -> None:
        self._now = self._used = 0.0
        self.samples = 0
        self.disk = DiskDurations()
        self.meter = CpuMeter(self.disk)
        with patch("asyncio.get_running_loop", return_value=Mock(time=lambda: self._now)):
            self.meter.start(self._call_later, lambda: self._used)

    def _call_later(self, seconds: float, callback: Callable[[], object]) -> None:
        self._due, self._callback = self._now + seconds, callback
        self.samples += 1

    def run(self, seconds: float, blocked: float = 0, free: float = 0.01, cpu: float = 0) -> None:
        """Alternate between a `blocked` event loop, which uses `cpu` cores, and a `free` one."""
        end = self._now + seconds
        while self._now < end:
            self._now += blocked
            self._used += blocked * cpu
            until = self._now + free
            while self._due <= until:
                self._now = max(self._now, self._due)
                self._callback()
            self._now = until

    def write(self, seconds: float, count: int = 5) -> None:
        for _ in range(count):
            self.disk.add_write(seconds)


@pytest.mark.parametrize(
    ("blocked", "free", "cpu"),
    [(0.4, 0.02, 0), (0.09, 0.01, 0), (0.075, 0.025, 0), (3, 0.01, 0.1)],
    ids=["hypervisor", "100m", "250m", "100m with long iterations"],
)
def test_each_lasting_shortage_is_reported_until_it_ends(blocked, free, cpu, caplog):
    process = Process()
    for count in 1, 2:
        process.run(45, blocked, free, cpu)
        waiting = blocked * (1 - cpu) / (blocked + free)
        assert process.meter.starved_share == pytest.approx(waiting, abs=0.12)
        assert caplog.text.count("this member is starved of CPU") == count
        process.run(4)
        assert (process.meter.is_short, process.meter.starved_share) == (False, 0)
        process.run(60)


@pytest.mark.parametrize(
    ("seconds", "blocked", "free", "cpu", "is_short"),
    [
        pytest.param(60, 0.4, 0.02, 1, False, id="busy"),
        pytest.param(60, 0.016, 0.001, 0, False, id="coarse timers"),
        pytest.param(60, 0.1, 0.9, 0, False, id="occasional waits"),
        pytest.param(12, 0.4, 0.02, 0, True, id="burst"),
        pytest.param(1, 3600, 0.01, 0, True, id="suspended once"),
    ],
)
def test_other_delays_cause_no_warning(seconds, blocked, free, cpu, is_short, caplog):
    process = Process()
    process.run(seconds, blocked, free, cpu)
    assert (process.meter.is_short, process.meter.starved_share, caplog.text) == (is_short, 0, "")


def test_sampling_slows_down_after_a_wait():
    process = Process()
    process.run(1, blocked=1)
    process.run(100)
    assert process.samples < 220


def test_disk_is_excused_only_for_what_a_shortage_can_explain():
    process = Process()
    process.write(0.4)
    assert process.meter.disk_seconds == 0.4
    process.run(5, blocked=0.4)
    process.write(2.5)
    assert process.meter.disk_seconds == 2.5
    process.write(0.4)
    assert process.meter.disk_seconds == 0
    process.run(1, blocked=0.4)
    process.run(60)
    assert process.meter.disk_seconds == 0
    process.write(0.4)
    assert process.meter.disk_seconds == 0.4
