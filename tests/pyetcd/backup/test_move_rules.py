"""Which logs and markers prove that a planned move has the last write, for all small clusters."""

from itertools import permutations, product
from pathlib import Path
from types import SimpleNamespace

import pytest

import raft
from pyetcd.backup import move
from pyetcd.backup.archive.markers import Marker, Stop
from pyetcd.backup.errors import BackupError
from pyetcd.base.parsers.moment import show_moment
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.server.branches.revision_floor import Revisions
from pyetcd.server.cluster.membership import Member
from pyetcd.server.commands import encode
from pyetcd.server.startup.identity import Identity
from tests.pyetcd.backup.archive.simulated import Storage

# The cluster that is moved, the time of its backup, and the last entry that was restored
CLUSTER, SAVED_AT, INDEX = 7, 100, 2
CLEAN = Stop(INDEX, INDEX)


def members(voters) -> list[Member]:
    return [
        Member(number, "", (f"http://m{number}:1",), is_learner=number not in voters)
        for number in range(1, 6)
    ]


def log_end(number: int, entry: tuple[int, int], voters, is_running=False) -> move.LogEnd:
    state = entry, Revisions(), members(voters)
    return move.LogEnd(Path(str(entry)), CLUSTER, number, *state, is_running, CLUSTER, False)


@pytest.mark.sampled
@pytest.mark.parametrize("owners", [(1,), (1, 1), (1, 2), (1, 2, 2), (1, 2, 3), (4, 1, 2)])
def test_newest_log_is_complete_if_most_of_the_voters_that_it_lists_have_stopped(owners) -> None:
    memberships = [{1}, {1, 2}, {1, 2, 3}, {1, 2, 3, 4}, {1, 2, 3, 4, 5}, {3, 4, 5}]
    entries = [(3, 20), (3, 19), (2, 50)]
    for new, old, *running in product(memberships, memberships, *[(False, True)] * len(owners)):
        ends = [*map(log_end, owners, entries, (new, old, old), running, strict=False)]
        stopped = {end.member_id for end in ends if not end.is_running}
        is_proven = not running[0] and len(new & stopped) > len(new - stopped)
        for order in permutations(ends):
            assert move.find_complete(order) == (ends[0] if is_proven else None)
            assert move.find_complete([*order, ends[-1]._replace(cluster_id=8)]) is None


def check(markers: list[Marker], voters=(1, 2, 3), *, has_markers: bool = True) -> str | None:
    """Spread the markers over two locations. Cluster 8 has a backup in the second."""
    name, listed = SimpleNamespace(cluster_id=CLUSTER, time=SAVED_AT), []
    for part, names in ((markers[:1], []), (markers[1:], [name, SimpleNamespace(cluster_id=8)])):
        location = Storage()
        location.content = {marker.file: b"/%d" % marker.member_id for marker in part}
        listed.append(SimpleNamespace(location=location, listing=SimpleNamespace(names=names)))
    restored = SimpleNamespace(
        backup=SimpleNamespace(name=name, summary=SimpleNamespace(has_markers=has_markers)),
        data=[SimpleNamespace(index=INDEX)],
        members=members(voters),
    )
    return move.check_backups(listed, restored)


def verdict(*arguments, **options) -> str:
    try:
        note = check(*arguments, **options)
    except BackupError:
        return "refused"
    return "unknown" if note is None else "confirmed" if "confirm" in note else "recorded"


@pytest.fixture(autouse=True)
def directories(monkeypatch: pytest.MonkeyPatch) -> dict[int, SimpleNamespace | None]:
    """What the data directories on this machine hold, by their members."""
    found = {}

    def inspect(storage: raft.StorageConfig) -> SimpleNamespace:
        if (inspection := found.get(int(storage.directory.name))) is None:
            raise PermissionError
        return inspection

    monkeypatch.setattr(move, "inspect_live", inspect)
    return found


def directory(number: int, log: str, cluster=CLUSTER, *, in_use=False) -> SimpleNamespace:
    """Each letter in `log` is an entry: in the snapshot (s), a write (w), or empty (e)."""
    write = encode(1, PutRequest(b"key"))
    entries = [
        raft.Entry(index, 1, raft.NORMAL, write if kind == "w" else b"")
        for index, kind in enumerate(log, 1)
        if kind != "s"
    ]
    snapshot = raft.SnapshotMeta(log.count("s"), 1, raft.Configuration()) if "s" in log else None
    identity = Identity(number, cluster, "", "", False, tuple(members([number])))
    recovered = raft.Recovered(identity.encode(), raft.HardState(1, 0, 0), snapshot, entries)
    return SimpleNamespace(recovered=recovered, in_use=in_use)


@pytest.mark.sampled
@pytest.mark.parametrize("voters", [(1,), (1, 2), (1, 2, 3), (1, 2, 3, 4)])
def test_most_voters_must_have_stopped_with_the_restored_entries_and_no_later_write(voters) -> None:
    fitting, behind = (CLEAN, Stop(INDEX - 1, INDEX + 1)), Stop(INDEX - 1, INDEX - 1)
    states = (*fitting, behind, Stop(INDEX + 1, INDEX + 1), None, "no marker")
    for has_markers, *chosen in product((False, True), states, states, states):
        stops = {number: stop for number, stop in enumerate(chosen, 1) if stop != "no marker"}
        expected = "refused"
        if 2 * sum(stops.get(voter) in fitting for voter in voters) > len(voters):
            expected = "recorded"
        elif {*stops.values()} == {behind} or not (stops or has_markers):
            expected = "unknown"
        markers = [Marker(SAVED_AT, CLUSTER, *each) for each in stops.items()]
        assert verdict(markers, voters, has_markers=has_markers) == expected


@pytest.mark.sampled
def test_stop_counts_unless_its_member_or_a_cluster_without_backups_ran_later() -> None:
    times = range(SAVED_AT - 1, SAVED_AT + 3)
    for stopped_at, ran_at, cluster in product(times, times, (CLUSTER, 8, 9)):
        is_outdated = {CLUSTER: ran_at >= stopped_at, 9: ran_at > max(stopped_at, SAVED_AT)}
        markers = [Marker(stopped_at, CLUSTER, 1, CLEAN), Marker(ran_at, cluster, 1, None)]
        for order in permutations([*markers, Marker(1, CLUSTER, 2, None)]):
            assert verdict([*order], [1]) == ("refused" if is_outdated.get(cluster) else "recorded")


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("stop", "unconfirmed", "confirmed"),
    [
        (CLEAN, "recorded", "confirmed"),
        (Stop(1, 1), "unknown", "confirmed"),
        (None, "refused", "refused"),
    ],
)
def test_one_directory_refutes_the_markers_and_a_quorum_confirms_them(
    directories, stop: Stop | None, unconfirmed: str, confirmed: str
) -> None:
    def cases(number: int) -> list[tuple[str, SimpleNamespace | None]]:
        unusable = None, SimpleNamespace(recovered=None), directory(number, "w")
        foreign = directory(5, "www"), directory(number, "www", cluster=8)
        later = directory(number, "sss"), directory(number, "wew")
        return [
            *(("confirms", directory(number, log)) for log in ("sw", "wee")),
            *(("refutes", found) for found in (*later, directory(number, "ww", in_use=True))),
            *(("", found) for found in (*unusable, *foreign)),
        ]

    for chosen in product(cases(1), cases(2), cases(3)[1:6:2]):
        effects, found = zip(*chosen, strict=True)
        directories.update(enumerate(found, 1))
        expected = confirmed if effects.count("confirms") >= 2 else unconfirmed
        markers = [Marker(SAVED_AT, CLUSTER, number, stop) for number in directories]
        assert verdict(markers) == ("refused" if "refutes" in effects else expected)


@pytest.mark.slow
def test_operator_learns_of_the_last_stop_or_of_each_doubtful_member() -> None:
    markers = [Marker(number * 3600, CLUSTER, number, CLEAN) for number in (1, 2)]
    assert f"stop at {show_moment(7200)};" in check(markers)
    with pytest.raises(BackupError, match=r"write: member 2 has not [^,]*, member 3 has not"):
        check(markers[:1])
