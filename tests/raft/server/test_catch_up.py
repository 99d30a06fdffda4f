"""A new server catches up in rounds, while clients commit 100 entries a second."""

from collections.abc import Callable

import pytest

from raft.server.membership.catch_up import STEADY_ROUNDS, CatchUp


def promoted_at(applied: Callable[[float], float], latency: float = 0) -> float | None:
    """Return when a server may vote, given up to which second it has applied the log at a time."""
    now, catch_up = 100.0, CatchUp(10_000, 100.0, election_seconds=1)
    while now < 1000:
        now += latency
        applied_index = int(100 * applied(now - latency / 2))
        if catch_up.is_complete(applied_index, int(100 * now), now):
            return now - 100
        now += 0.125
    return None


@pytest.mark.parametrize("latency", [0, 0.5, 1.5])
def test_server_that_keeps_up_votes_soon_even_over_a_slow_link(latency):
    assert promoted_at(lambda now: now - 0.1, latency) <= latency + 0.125


def test_server_that_needs_one_snapshot_after_another_never_votes():
    assert promoted_at(lambda now: (now - 100) // 15 * 15 + 85) is None


def test_server_votes_once_it_has_stopped_restoring():
    assert promoted_at(lambda now: now if now >= 160 else (now - 100) // 15 * 15 + 85) == 60


def test_server_that_lags_steadily_votes_in_the_end():
    assert promoted_at(lambda now: now - 5) == pytest.approx(5 * (STEADY_ROUNDS + 1), abs=1)


def test_one_long_round_is_enough_in_an_idle_cluster():
    assert CatchUp(7, 0, election_seconds=1).is_complete(7, 7, now=60)
