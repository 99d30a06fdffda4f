"""The checks of the coordination workload report each broken promise, and nothing else."""

import pytest

from pyetcd.protocol.messages.kv import KeyValue
from scripts.soak.coordination import checks
from scripts.soak.coordination.checks import Hold, Loss, Span, Stream, View

REVISION = 50


def queue(*keys: bytes) -> dict[int, dict[bytes, KeyValue]]:
    """Return a store whose keys were created in this order."""
    kvs = {key: KeyValue(key, create_revision=number) for number, key in enumerate(keys, start=1)}
    return {REVISION: kvs}


def writes(start: float, end: float, latency: float = 0.01) -> list[Span]:
    """Return the writes that a member acknowledged between two times."""
    step = latency + 0.2
    starts = [start + number * step for number in range(int((end - start) / step))]
    return [Span(sent, sent + latency) for sent in starts]


@pytest.mark.parametrize(
    ("keys", "options"),
    [
        ((b"a/own", b"a/1"), {}),
        ((b"ab/1", b"b/1", b"a/own"), {}),
        ((b"a/1", b"a/own", b"a/2"), {"limit": 2}),
        ((b"a/read-1", b"a/read-2", b"a/own", b"a/3"), {"is_reader": True}),
    ],
)
def test_holder_at_the_head_of_its_queue_is_accepted(keys, options) -> None:
    assert checks.holders([Hold("A", b"a/own", REVISION, **options)], queue(*keys)) == []


@pytest.mark.parametrize(
    ("keys", "options", "reason"),
    [
        ((b"a/1",), {}, "is gone"),
        ((b"a/z", b"a/own"), {}, "is behind ['a/z']"),
        ((b"a/read-1", b"a/own"), {}, "is behind ['a/read-1']"),
        ((b"a/1", b"a/2", b"a/own"), {"limit": 2}, "is behind ['a/1', 'a/2']"),
        ((b"a/read-1", b"a/2", b"a/own"), {"is_reader": True}, "is behind ['a/2']"),
        ((b"a/own",), {"is_fenced": False}, "condition is false"),
    ],
)
def test_holder_without_the_lock_is_reported(keys, options, reason) -> None:
    (problem,) = checks.holders([Hold("A", b"a/own", REVISION, **options)], queue(*keys))
    assert reason in problem


def test_remaining_key_is_reported_unless_it_was_written_after_its_unlock() -> None:
    created = {b"python": 5, b"unlocked": 7, b"late": 8}
    problems = checks.leftovers(created, {b"unlocked": 7, b"late": 7})
    assert [problem.split()[0] for problem in problems] == ["python", "unlocked"]


def test_lease_that_is_lost_while_one_member_serves_is_reported() -> None:
    assert len(checks.leases([Loss(12, granted=0, lost=20)], [[], writes(17, 19.5)])) == 1


@pytest.mark.parametrize(
    ("granted", "service"),
    [
        pytest.param(0, [writes(0, 13.5)], id="before the retries were due"),
        pytest.param(0, [writes(20, 30)], id="after the loss"),
        pytest.param(19, [writes(0, 30)], id="before the grant returned"),
        pytest.param(0, [writes(15, 16.2) + writes(17, 18.2)], id="with an interruption"),
        pytest.param(0, [writes(15, 16.2), writes(16, 17.2)], id="by members in turn"),
        pytest.param(0, [writes(0, 30, latency=0.4)], id="on a busy machine"),
    ],
)
def test_lease_may_be_lost_without_timely_service(granted, service) -> None:
    assert checks.leases([Loss(12, granted, lost=20)], service) == []


def view_with_delay(seconds: float) -> View:
    view = View("watch", newest=0)
    view.show(1, now=1.1)
    # Older writes are no progress.
    view.show(0.5, now=15)
    view.show(1, now=16)
    view.show(2, now=1 + seconds)
    return view


def test_view_that_stays_behind_while_a_member_serves_is_reported() -> None:
    (problem,) = checks.freshness([view_with_delay(30)], [[], writes(0, 40)])
    assert problem.startswith("watch fell behind by 30 s")


def test_view_may_lag_during_a_failover_or_an_outage() -> None:
    assert checks.freshness([view_with_delay(19)], [writes(0, 40)]) == []
    assert checks.freshness([view_with_delay(30)], [writes(0, 12) + writes(16, 40)]) == []


@pytest.mark.parametrize(("lag_seconds", "problems"), [(15, 0), (22, 1)])
def test_progress_does_not_excuse_a_long_lag(lag_seconds: int, problems: int) -> None:
    view = View("watch", newest=0)
    for second in range(1, 60):
        view.show(max(second / 10, second - lag_seconds), now=second)
    assert len(checks.freshness([view], [writes(0, 60)])) == problems


CHANGES = [(2, b"a"), (3, b"a"), (3, b"b"), (5, b"a")]


def test_watch_may_start_late_and_stop_early() -> None:
    assert checks.events([Stream(2, CHANGES[1:3]), Stream(1, CHANGES), Stream(5)], CHANGES) == []


@pytest.mark.parametrize("order", [(1, 2), (0, 1, 3), (0, 0, 1), (0, 2, 1), (0, 1, 2, 3, 3)])
def test_missing_repeated_and_reordered_events_are_reported(order) -> None:
    assert len(checks.events([Stream(1, [CHANGES[index] for index in order])], CHANGES)) == 1


def test_view_that_only_fails_has_shown_nothing() -> None:
    view = View("watch", newest=0)
    view.show(1, now=2)
    view.fail(now=3)
    assert (view.newest, view.shown) == (3, 1)
