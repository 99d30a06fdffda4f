"""The checks of the fault tests notice wrong histories, and accept correct ones."""

import pytest

from raft.sim.linearizability import NEVER, PUT, READ, SWAP, Operation
from scripts.soak import checks
from scripts.soak.checks import SECOND_NS, Hold, Job, Lease, Segment


def correct_history() -> list[Operation]:
    return [
        Operation(PUT, 0, 10, found=0, value=1),
        Operation(READ, 20, 30, found=1),
        Operation(SWAP, 40, 50, found=1, value=2, expected=1),
        Operation(PUT, 55, NEVER, value=3),
        Operation(READ, 60, 70, found=2),
        Operation(SWAP, 71, 72, found=2, value=9, expected=1),
    ]


def test_correct_history_has_no_problems() -> None:
    assert checks.registers({"r": correct_history()}) == []


def test_stale_read_is_detected() -> None:
    history = [*correct_history(), Operation(READ, 80, 90, found=1)]
    (problem,) = checks.registers({"fine": correct_history(), "stale": history})
    assert problem.startswith("stale:")


def test_lost_write_is_detected() -> None:
    history = [*correct_history(), Operation(PUT, 80, 90, found=2, value=4)]
    assert checks.registers({"r": history}) == []
    history.append(Operation(READ, 100, 110, found=2))
    assert len(checks.registers({"r": history})) == 1


def test_write_without_response_is_applied_at_most_once() -> None:
    history = [*correct_history(), Operation(READ, 80, 90, found=3)]
    assert checks.registers({"r": history}) == []
    history.append(Operation(PUT, 100, 110, value=5))
    history.append(Operation(READ, 120, 130, found=3))
    assert len(checks.registers({"r": history})) == 1


def test_wrong_previous_value_is_detected() -> None:
    history = [*correct_history(), Operation(PUT, 80, 90, found=1, value=4)]
    assert len(checks.registers({"r": history})) == 1


@pytest.mark.parametrize("found", [{}, {"/a": "2"}])
def test_missing_or_changed_key_is_a_lost_write(found: dict[str, str]) -> None:
    assert len(checks.lost_writes({"/a": "1"}, found)) == 1
    assert checks.lost_writes({"/a": "1"}, {"/a": "1", "/unknown": "3"}) == []


def jobs() -> list[Job]:
    """Return two consecutive jobs, and one without an answer."""
    return [Job("a", 0, 10, "/q/01"), Job("b", 20, 30, "/q/02"), Job("c", 40)]


@pytest.mark.parametrize(
    ("found", "problem"),
    [
        ([("/q/01", "a"), ("/q/02", "b")], ""),
        ([("/q/01", "a"), ("/q/02", "b"), ("/q/03", "c")], ""),
        ([("/q/01", "a")], "found at []"),
        ([("/q/01", "a"), ("/q/02", "b"), ("/q/03", "c"), ("/q/04", "c")], "2 times"),
        ([("/q/01", "a"), ("/q/05", "b")], "found at ['/q/05']"),
    ],
)
def test_queue_has_each_job_once_in_its_position(
    found: list[tuple[str, str]], problem: str
) -> None:
    problems = checks.queue(jobs(), found)
    assert problem in "\n".join(problems)
    assert bool(problems) == bool(problem)


def test_wrong_job_order_is_detected() -> None:
    swapped = [Job("a", 0, 10, "/q/02"), Job("b", 20, 30, "/q/01")]
    (problem,) = checks.queue(swapped, [("/q/01", "b"), ("/q/02", "a")])
    assert problem == "job b got /q/01 after /q/02 was given out"
    at_once = [Job("a", 0, 30, "/q/02"), Job("b", 20, 40, "/q/01")]
    assert checks.queue(at_once, [("/q/01", "b"), ("/q/02", "a")]) == []


def test_lock_with_two_holders_is_detected() -> None:
    first = Hold("a", 10, 100)
    assert checks.locks([Hold("b", 110, 200), first]) == []
    assert checks.locks([Hold("b", 30, 20), first]) == []
    assert checks.locks([Hold("b", 30, 40), first]) == ["b got the lock that a held"]


def test_key_that_expires_early_is_detected() -> None:
    lease = Lease("/k", 2 * SECOND_NS, refreshed=SECOND_NS)
    assert checks.leases([lease]) == []
    lease.gone = 3 * SECOND_NS
    assert checks.leases([lease]) == []
    lease.gone -= SECOND_NS // 2
    assert checks.leases([lease]) == ["/k expired 0.50 s early"]


def test_refresh_without_response_does_not_extend_a_ttl() -> None:
    """It may be applied after the next refresh."""
    lease = Lease("/k", 2 * SECOND_NS, refreshed=0)
    lease.answered(1 * SECOND_NS)
    lease.not_answered(2 * SECOND_NS)
    lease.answered(3 * SECOND_NS)
    lease.gone = 4 * SECOND_NS
    assert checks.leases([lease]) == []
    lease.gone -= SECOND_NS
    assert checks.leases([lease]) == ["/k expired 1.00 s early"]


WRITES = {5: ("/w/a", "1"), 7: ("/w/b", "2"), 9: ("/w/c", "3")}


def test_correct_watch_has_no_problems() -> None:
    whole = [(5, "/w/a", "1"), (7, "/w/b", "2"), (8, "/w/x", "9"), (9, "/w/c", "3")]
    assert checks.watches([Segment(0, whole), Segment(6, whole[1:3]), Segment(3)], WRITES) == []


@pytest.mark.parametrize(
    ("events", "problem"),
    [
        ([(5, "/w/a", "1"), (9, "/w/c", "3")], "missed [7]"),
        ([(5, "/w/a", "1"), (5, "/w/a", "1")], "an event of index 5 after 5"),
        ([(7, "/w/b", "2"), (5, "/w/a", "1")], "an event of index 5 after 7"),
        ([(5, "/w/a", "2")], "event 5 is ('/w/a', '2')"),
        ([(1, "/w/0", "0"), (5, "/w/a", "1")], "an event of index 1 after 3"),
    ],
    ids=["gap", "twice", "backwards", "other value", "from before"],
)
def test_wrong_watch_events_are_detected(events: list[tuple[int, str, str]], problem: str) -> None:
    found = "\n".join(checks.watches([Segment(3, list(events))], WRITES))
    assert problem.replace("('/w/a', '2')", "/w/a=2") in found


def test_contradictory_watches_are_detected() -> None:
    segments = [Segment(9, [(10, "/w/x", "1")]), Segment(9, [(10, "/w/x", None)])]
    assert len(checks.watches(segments, {})) == 1
