"""`snapshot prune` deletes what it lists, only with --yes, and says which writes are lost."""

from itertools import product
from pathlib import Path

import pytest

from pyetcd.backup.archive.catalog import History
from pyetcd.backup.archive.choice.descent import Contents, Writes
from pyetcd.backup.archive.choice.replaced import RULES_OUT_ANOTHER, Deletion, Plan
from pyetcd.base.parsers.moment import show_moment
from pyetcd.server.branches.ancestry import Ancestry
from pyetcd.v3.machine.revision_times import RevisionTimes
from tests.pyetcd.backup.archive.machines import ctl
from tests.pyetcd.backup.archive.sample_backups import backup

BRANCHES = [
    [backup(number, cluster=number), backup(10 + number, cluster=number)] for number in range(1, 6)
]
FORK = Ancestry(1, 7, 1, 3)


def line(verb: str, history: History, remark: str) -> str:
    first, last = (saved.name for saved in history)
    return f"{verb} cluster {first.cluster_id}, {first.file} to {last.file}: {remark}"


@pytest.mark.parametrize(("count", "is_confirmed"), [*product(range(3), (False, True))])
def test_every_selected_branch_is_listed_and_deleted_only_on_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int, is_confirmed: bool
) -> None:
    def plan(_branches, named: list[str], _now: float) -> Plan:
        deletions = [
            Deletion(history, {history[0].name.file: 4}, [])
            for history in BRANCHES
            if history[0].name.file in named
        ]
        unreadable = dict.fromkeys(history[0].history_id for history in BRANCHES)
        return Plan(BRANCHES[4], deletions, kept, unreadable)

    monkeypatch.setattr("pyetcd.ctl.prune.plan_deletions", plan)
    kept = [(BRANCHES[2], "it may be running"), (BRANCHES[3], RULES_OUT_ANOTHER)]
    files = [tmp_path / saved.name.file for history in BRANCHES for saved in history]
    for file in files:
        file.touch()
    flags = [f"--branch={tmp_path / history[0].name.file}" for history in BRANCHES[:count]]
    outcome = ctl("snapshot", "prune", tmp_path, *flags, f"--yes={is_confirmed}")
    assert {*tmp_path.iterdir()} == {*(files[2 * count :] if is_confirmed else files)}
    verb = "deleted" if is_confirmed else "would delete"
    deleted = [line(verb, history, "2 files, 5 B") for history in BRANCHES[:count]]
    assert outcome.out.splitlines() == [
        line("keeping", BRANCHES[4], "it is current"),
        *(line("keeping", history, reason) for history, reason in kept),
        *(deleted or ["nothing to delete"]),
    ]
    assert outcome.err.count("keys and writes: unknown") == 3 + count
    assert outcome.err.count("first delete that branch") == 1
    assert ("repeat the command with --yes" in outcome.err) == (count > 0 and not is_confirmed)


@pytest.mark.parametrize(
    ("fork", "writes", "text"),
    [
        (None, None, "possibly all"),
        (FORK, None, "all after revision 3"),
        (FORK._replace(revision=0), None, "all after log entry 7"),
        (FORK, Writes(range(0), 0, 0, [], 0), "none"),
        (FORK, Writes(range(4, 5), 0, 0, [], 2), "1 (revision 4) and 2 of the v2 API"),
        (FORK, Writes(range(4, 5), 10**9, 0, [], 0), "1 (revision 4, since {moment})"),
        (FORK, Writes(range(4, 7), 0, 2, [b"a", b"b"], 0), "3 (revisions 4 to 6, to 2 keys: a b)"),
        (FORK, Writes(range(4, 7), 0, 2, [b"a"], 0), "3 (revisions 4 to 6, to 2 keys: a ...)"),
    ],
)
def test_listing_shows_the_writes_that_would_be_lost(tmp_path, monkeypatch, fork, writes, text):
    old, current = BRANCHES[:2]
    contents = {
        old[0].history_id: Contents(5, 6, RevisionTimes(), fork, writes),
        current[0].history_id: Contents(8, 9, RevisionTimes(), None),
    }
    plan = Plan(current, [Deletion(old, {}, [])], [], contents)
    monkeypatch.setattr("pyetcd.ctl.prune.plan_deletions", lambda *_: plan)
    assert ctl("snapshot", "prune", tmp_path).err.splitlines()[:3] == [
        "  keys: 8, revision: 9",
        "  keys: 5, revision: 6",
        f"  writes that only this branch holds: {text.format(moment=show_moment(10**9))}",
    ]


def test_file_and_location_without_a_readable_backup_are_refused(tmp_path: Path) -> None:
    (file := tmp_path / backup(1).name.file).touch()
    for source, problem in ((file, "is a file"), (tmp_path, "nothing is deleted")):
        outcome = ctl("snapshot", "prune", source, "--yes")
        assert problem in outcome.err
        assert outcome.status != 0
        assert file.exists()
