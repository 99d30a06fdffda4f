"""A few lives of a cluster; `make soak` runs longer ones with other seeds."""

import pytest

from tests.pyetcd.maintenance.archive.life import live
from tests.pyetcd.maintenance.archive.recoveries import live_through_recoveries
from tests.pyetcd.maintenance.archive.years import live_through_years

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


def test_backups_survive_every_lifecycle_event_twice() -> None:
    assert live(live_through_years, seed=1, rounds=2) == []


@pytest.mark.parametrize("seed", [4, 7], ids=["correct clocks", "clocks ahead"])
def test_recoveries_with_separate_directories_never_reuse_a_revision(seed: int) -> None:
    assert live(live_through_recoveries, seed, rounds=1) == []
