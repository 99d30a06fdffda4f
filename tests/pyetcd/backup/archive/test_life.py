"""A few lives of a cluster; `make sim` runs others with fresh seeds."""

import pytest

from tests.pyetcd.backup.archive.life import Life, live

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


@pytest.mark.parametrize("rounds", [1, pytest.param(2, marks=pytest.mark.extended)])
def test_backups_survive_every_lifecycle_event(rounds: int) -> None:
    assert live(Life("years", seed=1, rounds=rounds)) == []


def test_restore_after_a_rollback_never_returns_the_abandoned_log_silently() -> None:
    assert live(Life("rollbacks", seed=0, rounds=1)) == []


def test_recoveries_with_clocks_that_are_ahead_never_reuse_a_revision() -> None:
    assert live(Life("recoveries", seed=7, rounds=1)) == []


@pytest.mark.parametrize("seed", [1, pytest.param(4, marks=pytest.mark.extended)])
def test_restore_delivers_every_promised_write_and_never_an_abandoned_branch(seed: int) -> None:
    assert live(Life("promises", seed, rounds=1)) == []
