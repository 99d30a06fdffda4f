"""A few years of a cluster's life; `make soak` runs longer ones with other seeds."""

import pytest

from tests.pyetcd.maintenance.archive.life import live


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_backups_survive_every_event_twice() -> None:
    assert live(seed=1, rounds=2) == []
