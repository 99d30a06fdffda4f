"""Periodic timers fire together, whenever they were started."""

import pytest

from raft.transport.timers import aligned_delay


@pytest.mark.parametrize(("now", "due"), [(7.0, 7.2), (6.999, 7.2), (7.09, 7.2), (7.11, 7.4)])
def test_early_or_late_timer_returns_to_a_multiple_of_its_period(now: float, due: float):
    assert now + aligned_delay(now, 0.2) == pytest.approx(due)
