"""The times and users of revisions, and the clock of the leader that dates them."""

import pytest

from pyetcd.scheduler import finish
from pyetcd.server.commands import decode, encode
from pyetcd.v3.machine import revision_times
from pyetcd.v3.machine.commands import Compact, SetClock
from pyetcd.v3.machine.revision_times import MAX_OLD_TIMES, Origin, RevisionTimes
from pyetcd.v3.machine.runs import MAX_DISTANCE, Runs
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.messages.rpc import PutRequest
from raft.types import LAST_TIME
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client

SECOND = 10**9
# The clock shows this at cluster time 0.
NOON = 1_000_000 * SECOND + SECOND // 4


def write(state: V3State, now: int, user: str = "") -> int:
    """Write a revision, and return it."""
    state.execute(PutRequest(b"a"), now, user)
    return state.store.revision


def dated(now: int = 0) -> V3State:
    """Return a state that knows the clock."""
    state = V3State()
    state.execute(SetClock(NOON + now, 0), now)
    return state


def times(state: V3State) -> list[int]:
    """Return the times of all revisions but the first, in seconds after noon."""
    noon = NOON // SECOND
    revisions = range(2, state.store.revision + 1)
    return [state.revision_times.time_of(it) - noon for it in revisions]


def test_revision_has_the_second_of_the_clock_and_the_user():
    state = dated()
    write(state, SECOND // 2, "ann")
    write(state, 3 * SECOND // 4 - 1, "ann")
    write(state, 3 * SECOND // 4)
    write(state, 5 * SECOND, "bob")
    assert times(state) == [0, 0, 1, 5]
    users = [state.revision_times.origin_of(it).user for it in range(1, 6)]
    assert users == ["", "ann", "ann", "", "bob"]


def test_revisions_before_the_first_clock_have_no_time():
    state = V3State()
    write(state, SECOND)
    state.execute(SetClock(NOON, 0), 2 * SECOND)
    write(state, 3 * SECOND)
    known = state.revision_times
    assert known.time_of(2) == 0
    assert known.time_of(3) == NOON // SECOND + 1
    assert known.known_since(-1) == (2, NOON // SECOND)


def test_next_leader_dates_the_changes_since_its_election():
    """Cluster time stood still for an hour, and a client was faster than the clock."""
    state = dated()
    last = write(state, SECOND)
    write(state, 2 * SECOND)
    state.execute(SetClock(NOON + 3603 * SECOND, last), 3 * SECOND)
    write(state, 4 * SECOND)
    assert times(state) == [1, 3602, 3604]


def test_times_never_decrease_after_a_clock_that_is_behind():
    state = dated()
    last = write(state, 100 * SECOND)
    state.execute(SetClock(NOON, last), 101 * SECOND)
    for seconds in (102, 150, 202):
        write(state, seconds * SECOND)
    assert times(state) == [100, 100, 100, 101]


def test_moment_is_disputed_if_the_next_leader_dates_later_changes_before_it():
    """The clock of the first leader was an hour ahead, or that of the second one is behind."""
    state = dated()
    write(state, SECOND)
    state.execute(SetClock(NOON + 3610 * SECOND, 2), 10 * SECOND)
    last = write(state, 11 * SECOND)
    state.execute(SetClock(NOON + 20 * SECOND, last), 20 * SECOND)
    newest = write(state, 30 * SECOND)
    known, noon = state.revision_times, NOON // SECOND
    moments = [5, 25, 60, 3600, 3700]
    found = [known.newest_at(noon + it, 1, newest) for it in moments]
    assert found == [2, 2, 2, 2, newest]
    disputed = [
        known.is_disputed(noon + it, revision, newest)
        for it, revision in zip(moments, found, strict=True)
    ]
    assert disputed == [False, False, True, True, False]


def test_leader_that_sets_its_clock_back_corrects_its_changes():
    state = dated()
    last = write(state, SECOND)
    state.execute(SetClock(NOON + 10**6 * SECOND, last), 2 * SECOND)
    write(state, 3 * SECOND)
    state.execute(SetClock(NOON + 4 * SECOND, last), 4 * SECOND)
    assert times(state) == [1, 3]


@pytest.mark.parametrize("clock", [3600, -3600])
def test_moments_stay_known_if_the_clock_is_set_again_before_a_write(clock: int):
    """Another member leads after an hour, or the first leader had a wrong clock."""
    state = dated()
    state.execute(SetClock(NOON + clock * SECOND, 1), SECOND)
    write(state, 2 * SECOND)
    known, noon = state.revision_times, NOON // SECOND
    assert times(state) == [clock + 1]
    assert known.known_since(1) == (1, noon + min(0, clock - 1))
    assert known.newest_at(noon + clock, 1, 2) == 1


def test_last_cluster_time_of_raft_is_accepted():
    state = dated(LAST_TIME - SECOND)
    assert write(state, LAST_TIME) == 2
    assert state.revision_times.age_of(2, LAST_TIME) == 0


def test_state_at_a_time_has_all_changes_up_to_it():
    state = dated()
    for seconds in (1, 1, 5, 9):
        write(state, seconds * SECOND)
    known, noon = state.revision_times, NOON // SECOND
    oldest, _ = known.known_since(-1)
    found = [known.newest_at(noon + it, oldest, 5) for it in (-9, 0, 1, 4, 5, 8, 9, 10)]
    assert found == [1, 1, 3, 3, 4, 4, 5, 5]


def test_snapshot_keeps_times_and_users():
    state = dated()
    for number in range(25_000):
        write(state, number * SECOND, f"user {number % 7}")
    state.execute(Compact(12_000), 25_000 * SECOND)
    copy = V3State()
    finish(copy.restore_in_steps(iter([*state.capture()])))()
    copied, original = copy.revision_times, state.revision_times
    for revision in (1, 2, 11_999, 12_000, 12_001, 20_000, 25_001):
        assert copied.origin_of(revision) == original.origin_of(revision)
    assert original.origin_of(11_999).user == ""
    assert original.origin_of(12_000) == Origin(NOON // SECOND + 11_998, "user 0")
    now = 25_000 * SECOND
    assert [*copied.capture()] == [*original.capture()]
    write(state, now, "user 6")
    write(copy, now, "user 6")
    assert [*copied.capture()] == [*original.capture()]


def test_snapshot_of_members_without_a_clock_has_the_old_format():
    state = V3State()
    write(state, SECOND)
    assert not [*state.revision_times.capture()]


@pytest.mark.parametrize(
    "record",
    [
        ["times", [[1]], []],
        ["seconds", [1, 0], [1, 2]],
        ["seconds", [1], []],
        ["seconds", [1], [2**32]],
        ["seconds", [1], ["x"]],
        ["writers", [1], [0]],
    ],
)
def test_damaged_times_are_refused(record: list[object]):
    with pytest.raises(ValueError, match=r"."):
        RevisionTimes().take(record)


def test_runs_forget_revisions_that_are_too_far_apart():
    runs = Runs()
    for revision in (1, 5, MAX_DISTANCE, MAX_DISTANCE + 4, 3 * MAX_DISTANCE):
        runs.add(revision, revision % 7)
        assert runs.at(revision) == revision % 7
        copy = Runs()
        for page in runs.capture():
            copy.restore(page)
        assert [*copy.capture()] == [*runs.capture()]
        copy.add(revision + 1, 9)
        assert (copy.at(revision), copy.at(revision + 1)) == (revision % 7, 9)
    assert runs.at(5) is None


def test_compaction_keeps_few_old_times_for_the_age_of_locks():
    known = RevisionTimes()
    last = 3 * MAX_OLD_TIMES
    for number in range(1, last):
        known.note_change(number * SECOND, number)
    known.compact(last)
    assert len(known._seconds) <= MAX_OLD_TIMES + 1
    for revision in (2, 500, last // 2, last):
        exact = last - revision + 1
        assert 0 <= known.age_of(revision, last * SECOND) // SECOND - exact <= 5


def test_compaction_forgets_users_that_wrote_nothing_since(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(revision_times, "_MAX_USERS", 10)
    state = dated()
    for number in range(30):
        write(state, SECOND, f"user {number}")
    state.execute(Compact(25), SECOND)
    assert len(state.revision_times._users) == 7
    write(state, SECOND, "user 29")
    write(state, SECOND, "new")
    users = [state.revision_times.origin_of(it).user for it in (25, 31, 32, 33)]
    assert users == ["user 23", "user 29", "user 29", "new"]


def test_command_has_the_user_only_if_there_is_one():
    put = PutRequest(b"a")
    assert decode(encode(2**60, put, 7, "ü\udcff")) == (2**60, put, 7, "ü\udcff")
    assert decode(encode(2**60, put, 7)) == (2**60, put, 7, "")


def test_all_members_know_the_same_times_after_changes_of_the_leader():
    cluster = SimulatedCluster(3)
    Client(cluster, cluster.leader).ask("KV.Put", PutRequest(b"a"))
    first = cluster.leader
    cluster.kill(first)
    cluster.run(30)
    Client(cluster, cluster.leader).ask("KV.Put", PutRequest(b"a"))
    cluster.restart()
    cluster.run(5)
    found = {tuple(it.v3_state.revision_times.capture()) for it in cluster.running()}
    assert len(found) == 1
    known = cluster.leader.v3_state.revision_times
    assert known.time_of(3) - known.time_of(2) == pytest.approx(30, abs=2)


def test_leader_with_a_slow_disk_sets_its_clock_once():
    cluster = SimulatedCluster(1, write_us=3_000_000, election_ticks=100, start_seconds=60)
    before = cluster.leader.server.raft_index
    cluster.run(30)
    assert cluster.leader.server.raft_index == before
    assert cluster.leader.v3_state.revision_times.offset is not None


def test_restart_with_a_slow_disk_keeps_the_earlier_dates():
    cluster = SimulatedCluster(1, write_us=3_000_000, election_ticks=100, start_seconds=60)
    cluster.leader.server.propose(PutRequest(b"a"), lambda _: None)
    cluster.run(10)
    before = cluster.leader.v3_state.revision_times.time_of(2)
    cluster.kill(cluster.leader)
    cluster.run(100)
    cluster.restart()
    cluster.run(60)
    assert cluster.leader.v3_state.revision_times.time_of(2) == before > 0


def test_leader_that_was_paused_sets_its_clock_again():
    cluster = SimulatedCluster(1)
    leader = cluster.leader
    leader.process.pause(60 * 10**6)
    cluster.run(62)
    leader.v3_state.execute(PutRequest(b"a"), leader.server.node.core.cluster_time())
    known, now = leader.v3_state.revision_times, leader.server.wall_clock() // SECOND
    assert known.time_of(2) == pytest.approx(now, abs=1)


def test_clock_that_is_wrong_for_a_moment_changes_no_dates(monkeypatch: pytest.MonkeyPatch):
    cluster = SimulatedCluster(1)
    Client(cluster, cluster.leader).ask("KV.Put", PutRequest(b"a"))
    server, known = cluster.leader.server, cluster.leader.v3_state.revision_times
    right, before = server.wall_clock, known.time_of(2)
    # The last one is a suspension.
    for hours in (-1, 0, 1, 0, 2):
        monkeypatch.setattr(server, "wall_clock", lambda add=hours: right() + add * 3600 * SECOND)
        cluster.run(2)
        assert known.time_of(2) == before + min(hours, 0) * 3600
