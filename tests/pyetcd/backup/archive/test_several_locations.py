"""Restores that choose among the backup locations of several members."""

import asyncio
import math
import re
import shlex
import shutil
from collections.abc import Iterator
from itertools import permutations
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from pyetcd.backup.archive.replay import Goal
from pyetcd.backup.archive.schedule import ScheduledBackups
from pyetcd.backup.etcd.files import ignore
from pyetcd.backup.reading import read, read_member
from pyetcd.base.parsers.moment import show_moment
from pyetcd.ctl import archive
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.server.startup.data_dir import UNFINISHED
from pyetcd.v3.machine.commands import AddUser
from raft import StorageConfig
from tests.pyetcd.backup.archive.machines import (
    HOUR,
    BackedUpSite,
    Outcome,
    content_of,
    ctl,
    without_threads,
)
from tests.support.virtual_time import virtual

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("virtual_backups")]

CLUSTER = "--initial-cluster=a=http://10.0.0.1:2380,b=http://10.0.0.2:2380"
CURRENT = {b"good", b"restored", b"last"}


async def start(site: BackedUpSite, locations: list[Path], *flags: str) -> None:
    machines = site.machines[: len(locations)]
    for machine, location in zip(machines, locations, strict=True):
        machine.flags = [*site.flags, f"--backup-dir={location}", *flags]
        machine.start()
    await site.until(lambda: all(machine.is_voter for machine in machines))
    await asyncio.sleep(8)


async def write(site: BackedUpSite, *keys: bytes) -> int:
    """Write the keys, and return a second by which all locations have them."""
    for key in keys:
        await site.propose(PutRequest(key))
    await asyncio.sleep(4)
    return math.floor(site.now) - 1


@pytest.fixture(scope="module")
def drill(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, dict[str, int]]:
    """Undo an accident while one member is down. Return the locations and each step's time."""
    root, times = tmp_path_factory.mktemp("drill"), {}
    locations = [root / "all" / name for name in ("current", "twin", "abandoned")]

    @virtual
    async def run() -> None:
        async with BackedUpSite(root, 3) as site:
            for location in locations:
                location.mkdir(parents=True)
            await start(site, locations)
            times["good"] = await write(site, b"good")
            shutil.copytree(locations[0], root / "all" / "early")
            times["accident"] = await write(site, *[b"accident"] * 20)
            await site.lose_all_disks()
            site.restore(f"--at=@{times['good']}", source=locations[0])
            await start(site, locations[:2])
            times["restored"] = await write(site, b"restored")
            shutil.copytree(locations[0], root / "all" / "behind")
            await site.propose(AddUser("ann", None))
            await write(site, b"last")

    with without_threads():
        run()
    return root / "all", times


@pytest.fixture
def times(
    drill: tuple[Path, dict[str, int]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> dict[str, int]:
    """Change to a directory with copies of the locations."""
    monkeypatch.chdir(shutil.copytree(drill[0], tmp_path / "it's here"))
    return drill[1]


def restore(*arguments: object) -> tuple[Outcome, set[bytes]]:
    shutil.rmtree("new", ignore_errors=True)
    outcome = ctl("snapshot", "restore", *arguments, "--data-dir", "new")
    return outcome, set(content_of(read(Path("new"))[2])) if Path("new").exists() else set()


def newest(location: str, pattern: str = "*.db") -> Path:
    return max(Path(location).glob(pattern))


@pytest.mark.usefixtures("times")
def test_most_complete_copy_of_the_current_branch_is_restored_in_any_order() -> None:
    Path("empty").mkdir()
    results = set()
    for order in permutations(["abandoned", "behind", "current"]):
        outcome, keys = restore(*order, "empty", f"{order[0]}/../{order[0]}")
        assert (outcome.status, keys) == (0, CURRENT)
        assert outcome.out.startswith("restoring current/")
        assert "skipping empty, which has no backups" in outcome.err
        results.add(outcome.out.partition("\n")[2])
    assert len(results) == 1


def test_time_selects_the_branch_and_a_copy_that_reaches_it(times: dict[str, int]) -> None:
    for step, expected in (("accident", {b"good", b"accident"}), ("restored", CURRENT - {b"last"})):
        outcome, keys = restore("early", "abandoned", "behind", f"--at=@{times[step]}")
        assert (outcome.status, keys) == (0, expected)


def test_revisions_exceed_those_in_the_unused_locations(times: dict[str, int]) -> None:
    assert ctl("snapshot", "prune", "current", "--yes").status == 0
    assert restore("early", "current", f"--at=@{times['good']}")[1] == {b"good"}
    assert read(Path("new"))[2].store.revision > read(newest("current"))[2].store.revision + 10**8


@pytest.mark.usefixtures("times")
def test_naming_a_backup_restores_the_most_complete_copy_of_its_branch() -> None:
    shutil.rmtree("current")
    outcome, keys = restore("early", "twin", "--from", newest("early"))
    assert (outcome.status, keys) == (0, {b"good", b"accident"})


@pytest.mark.parametrize("damaged", ["current", "twin"])
@pytest.mark.parametrize("pattern", ["*.db", "changes/*/*.changes"])
@pytest.mark.usefixtures("times")
def test_intact_copy_is_preferred_to_a_damaged_one(damaged: str, pattern: str) -> None:
    newest(damaged, pattern).write_bytes(b"damaged")
    outcome, keys = restore("abandoned", "current", "twin")
    assert (outcome.status, keys) == (0, CURRENT)


@pytest.mark.parametrize(
    ("pattern", "other"), [("*.db", "abandoned"), ("changes/*/*.changes", "behind")]
)
@pytest.mark.usefixtures("times")
def test_writes_that_only_a_damaged_location_holds_are_reported(pattern: str, other: str) -> None:
    newest("current", pattern).write_bytes(b"damaged")
    outcome, _ = restore("current", other)
    assert outcome.status == 1
    assert "damaged" in outcome.err


@pytest.mark.parametrize(("choose", "is_needed"), [(min, False), (max, True)])
@pytest.mark.usefixtures("times")
def test_status_reports_a_damaged_change_file_and_whether_a_restore_needs_it(
    choose, is_needed: bool
) -> None:
    file = choose(Path("current").glob("changes/*/*.changes"))
    file.write_bytes(b"damaged")
    status = ctl("snapshot", "status", "current")
    assert (status.status, file.name in status.err) == (1, True)
    assert ("a restore would fail" in status.err) == is_needed


@pytest.mark.usefixtures("times")
def test_single_file_is_restored_beyond_all_that_its_directory_shows(monkeypatch) -> None:
    def restored(source: object) -> tuple[int, int]:
        assert restore(source, "--bump-revision=1", "--mark-compacted")[0].status == 0
        _, v2, v3 = read(Path("new"))
        return v2.store.index, v3.store.revision

    latest, oldest = restored("current"), restored(min(Path("current").glob("*.db")))
    assert (oldest[0] >= latest[0], oldest[1] >= latest[1]) == (True, True)
    assert "user 'ann' was added" in restore(newest("current"))[0].err
    # The name tells the cluster even if the file itself does not.
    whole = archive.read_source([Path("current")], "", Goal(), bool)
    monkeypatch.setattr(archive, "read_with_origin", lambda path, **_: (read(path), 0))
    single = archive.read_source([newest("current")], "", Goal(), bool)
    assert (single.cluster_id, single.known_index) == (whole.cluster_id, whole.known_index)


@pytest.mark.usefixtures("times")
def test_unreadable_location_is_not_taken_for_an_empty_one(monkeypatch) -> None:
    monkeypatch.setattr(archive, "list_locations", Mock(side_effect=OSError(5, "disk error")))
    outcome, keys = restore("current")
    assert (keys, "disk error" in outcome.err, "omit it" in outcome.err) == (set(), True, False)


def test_restore_prints_the_changes_to_users_that_it_undoes(times: dict[str, int]) -> None:
    assert "user 'ann' was added" in restore("current", f"--at=@{times['restored']}")[0].err


@pytest.mark.usefixtures("times")
def test_missing_location_stops_a_restore_but_not_the_verification_of_the_others() -> None:
    outcome, keys = restore("abandoned", "unmounted")
    assert (outcome.status, keys) == (1, set())
    assert "unmounted may hold the newest backup" in outcome.err
    status = ctl("snapshot", "status", "abandoned", "unmounted")
    assert status.status == 1
    assert "a restore without the unreadable locations would use abandoned" in status.err


@pytest.mark.usefixtures("times")
def test_file_or_data_directory_is_not_skipped_like_an_empty_location() -> None:
    restore("current")
    for source in ("new", newest("current")):
        assert ctl("snapshot", "restore", "abandoned", source).status == 128


@pytest.mark.parametrize("others", [["abandoned"], []])
@pytest.mark.usefixtures("times")
def test_parent_of_a_location_is_rejected_and_its_subdirectory_named(others: list[str]) -> None:
    Path("current").rename("my backup")
    Path("m 1").mkdir()
    shutil.move("my backup", "m 1")
    outcome, keys = restore(*others, "m 1")
    assert not keys
    for failed in (outcome, ctl("snapshot", "status", *others, "m 1")):
        assert failed.status == 1
        assert "pass m 1/my backup instead" in failed.err
    assert restore(*others, "m 1/my backup")[1] == CURRENT


@pytest.mark.parametrize("entry", ["backups.tar", "var/backups/pyetcd/file"])
@pytest.mark.usefixtures("times")
def test_only_an_empty_location_is_skipped(entry: str) -> None:
    Path("other/lost+found").mkdir(parents=True)
    Path(f"other/1-2{UNFINISHED}").touch()
    assert restore("current", "other")[1] == CURRENT
    assert ctl("snapshot", "status", "current", "other").status == 0
    Path("other", entry).parent.mkdir(parents=True, exist_ok=True)
    Path("other", entry).touch()
    for failed in (restore("current", "other")[0], ctl("snapshot", "status", "current", "other")):
        assert failed.status == 1
        assert f"other has no backups, but it is not empty ({Path(entry).parts[0]}" in failed.err


def test_changes_of_an_unfinished_first_backup_stop_a_restore_until_they_are_moved_away(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They may have writes that the other locations lack."""
    monkeypatch.chdir(tmp_path)
    locations = [tmp_path / name for name in ("fast", "twin", "slow")]
    next_block = ScheduledBackups._next_block

    async def stall(backups: ScheduledBackups, chunks: Iterator[bytes]) -> bytes:
        await asyncio.sleep(HOUR if backups._location.path.name == "slow" else 0)
        return await next_block(backups, chunks)

    @virtual
    async def lose_the_cluster() -> None:
        async with BackedUpSite(tmp_path, 3) as site:
            for location in locations:
                location.mkdir()
            await start(site, locations)
            await write(site, b"good")

    monkeypatch.setattr(ScheduledBackups, "_next_block", stall)
    lose_the_cluster()
    assert_changes_are_not_skipped("fast", "slow")
    Path("slow/changes").rename("changes")
    outcome, keys = restore("fast", "slow")
    assert (outcome.status, keys) == (0, {b"good"})


@pytest.mark.usefixtures("times")
def test_incomplete_copy_of_the_current_branch_does_not_select_an_abandoned_one() -> None:
    shutil.copytree("current/changes", "copy/changes")
    assert_changes_are_not_skipped("abandoned", "copy")
    shutil.copytree("current", "copy", dirs_exist_ok=True)
    assert restore("abandoned", "copy")[1] == CURRENT


def assert_changes_are_not_skipped(whole: str, only_changes: str) -> None:
    outcome, keys = restore(whole, only_changes)
    assert not keys
    for failed in (outcome, ctl("snapshot", "status", whole, only_changes)):
        assert failed.status == 1
        assert f"{only_changes} has no backups, but it is not empty (changes/)" in failed.err


@pytest.mark.parametrize("time", ["10m ago", "10 minutes ago", "2026-12-27 13:38:02"])
@pytest.mark.usefixtures("times")
def test_unquoted_time_is_explained(time: str) -> None:
    outcome, _ = restore("current", "--at", *time.split())
    assert outcome.status == 128
    assert f"in quotes: --at '{time}'" in outcome.err


def test_time_before_the_oldest_backup_is_shown_as_resolved(times: dict[str, int]) -> None:
    moment = times["good"] - 86_400
    outcome, _ = restore("current", f"--at=@{moment}")
    assert f"after the requested time, {show_moment(moment)}" in outcome.err


@pytest.mark.usefixtures("times")
def test_status_evaluates_each_branch_across_all_locations() -> None:
    alone = ctl("snapshot", "status", "abandoned")
    assert re.search(
        r"would use abandoned: cluster \w+ as of .*: revision 22, log entry", alone.err
    )
    assert "pass them all" in alone.err
    status = ctl("snapshot", "status", "current", "abandoned")
    assert status.status == 0
    assert [line.partition("/")[0] for line in status.out.splitlines()][:2] == [
        "abandoned",
        "current",
    ]
    roles = re.findall(r"^cluster \w+ \((\w+)\)", status.err, re.MULTILINE)
    assert roles == ["replaced", "replaced", "current"]
    assert "a restore would use current: " in status.err


@pytest.mark.parametrize("at", [False, True])
def test_printed_command_restores_the_same_cluster_later_and_elsewhere(
    times: dict[str, int], at: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    flags = ["--at=10m ago"] * at
    monkeypatch.setattr(archive, "time", SimpleNamespace(time=lambda: times["good"] + 600.5))
    first = ctl("snapshot", "restore", "early", CLUSTER, "--name=a", "--data-dir=d/a.etcd", *flags)
    _, *arguments = shlex.split(first.err.splitlines()[-1])
    assert bool(re.search(r"--at '\d{4}-.*[-+]\d\d:\d\d'", first.err)) == at
    # Meanwhile, the old cluster saves more changes, and a new one starts.
    shutil.copytree("current", "early", dirs_exist_ok=True)
    monkeypatch.chdir("twin")
    second = ctl(*arguments)
    assert (first.status, second.status) == (0, 0)
    assert len({*re.findall(r"of cluster (\w+)", first.out + second.out)}) == 1
    assert set(content_of(read(Path("d/b.etcd"))[2])) == {b"good"}

    shutil.rmtree("d")
    shutil.rmtree("../early/changes")
    third = ctl(*arguments)
    assert "but --same-as expects cluster" in third.err
    assert not Path("d").exists()


def test_other_machines_need_only_the_location_that_was_used(times: dict[str, int]) -> None:
    assert ctl("snapshot", "prune", "current", "--yes").status == 0
    flags = CLUSTER, "--name=a", f"--at=@{times['accident']}"
    first = ctl("snapshot", "restore", "abandoned", "current", *flags)
    shutil.rmtree("current")
    assert ctl(*shlex.split(first.err.splitlines()[-1])[1:]).status == 0
    a, b = (read_member(StorageConfig(Path(f"{name}.etcd")), ignore) for name in "ab")
    assert (a[2].ancestry, a[4].store.revision) == (b[2].ancestry, b[4].store.revision)
    assert ctl("snapshot", "restore", "abandoned", "--same-as=1-2").status == 128


@pytest.mark.parametrize("step", ["accident", "restored", None])
def test_printed_command_accepts_any_location_with_the_same_state(
    times: dict[str, int], step: str | None
) -> None:
    flags = [f"--at=@{times[step]}"] if step else []
    first = ctl("snapshot", "restore", "current", CLUSTER, "--name=a", *flags)
    _, _, _, _, *flags = shlex.split(first.err.splitlines()[-1])
    assert not Path("twin", flags[flags.index("--from") + 1]).exists()
    for outdated in ("early", "unmounted"):
        failed = ctl("snapshot", "restore", outdated, *flags)
        assert failed.status == 1
        assert "copy the backup location or file that the first member's" in failed.err
    assert ctl("snapshot", "restore", "twin", *flags).status == 0
    a, b = (read_member(StorageConfig(Path(f"{name}.etcd")), ignore) for name in "ab")
    assert (a[2].ancestry, content_of(a[4])) == (b[2].ancestry, content_of(b[4]))


@pytest.mark.usefixtures("times")
def test_printed_command_names_both_copies_if_they_complete_each_other() -> None:
    shutil.copytree("current", "other")
    files = sorted(
        Path("changes", newest("current").stem, file.name)
        for file in newest("current", "changes/*").iterdir()
    )
    for location, file in (("current", files[-1]), ("other", files[-2])):
        (location / file).write_bytes(b"damaged")
    first = ctl("snapshot", "restore", "current", "other", CLUSTER, "--name=a")
    assert (first.status, ctl(*shlex.split(first.err.splitlines()[-1])[1:]).status) == (0, 0)
    assert set(content_of(read(Path("b.etcd"))[2])) == CURRENT


@pytest.mark.usefixtures("times")
def test_same_as_rejects_another_cluster_at_the_same_log_entry() -> None:
    first = ctl("snapshot", "restore", "current", CLUSTER, "--name=a")
    _, *arguments = shlex.split(first.err.splitlines()[-1])
    second = ctl(*arguments, "--initial-cluster-token=other")
    assert "but --same-as expects cluster" in second.err
    assert not Path("b.etcd").exists()


@virtual
async def test_same_as_tells_a_forced_branch_from_its_parent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The branches share their cluster ID, and both reach the log entry."""
    monkeypatch.chdir(tmp_path)
    locations = [tmp_path / name for name in ("one", "two", "three")]
    async with BackedUpSite(tmp_path, 3) as site:
        for location in locations:
            location.mkdir()
        await start(site, locations)
        await write(site, b"good")
        await site.machines[0].kill()
        await asyncio.sleep(8)
        await write(site, *[b"parent"] * 20)
        for machine in site.machines[1:]:
            await machine.wipe()
        await start(site, locations[1:2], "--force-new-cluster")
        await write(site, *[b"forced"] * 30)
    first = ctl("snapshot", "restore", "three", CLUSTER, "--name=a")
    _, _, _, _, *flags = shlex.split(first.err.splitlines()[-1])
    assert ctl("snapshot", "restore", "two", *flags).status == 0
    assert set(content_of(read(Path("b.etcd"))[2])) == {b"good", b"parent"}


def test_help_describes_the_revision_options() -> None:
    text = " ".join(ctl("snapshot", "restore", "--help").out.split())
    assert '(default: a billion), 0 for a planned move, or "clock"' in text


@pytest.mark.usefixtures("times")
def test_start_advice_asks_for_the_backup_flags() -> None:
    advice = restore("current")[0].err
    assert "replaces the original needs its --backup-dir" in advice
    assert "staging copy must not share it" in advice


@pytest.mark.usefixtures("times")
def test_automatic_restore_ignores_an_abandoned_branch_with_the_newest_file() -> None:
    # Its member's clock was ahead.
    old = newest("abandoned")
    stem = f"2020{old.stem[4:]}"
    old.rename(old.with_stem(stem))
    Path("abandoned/changes", old.stem).rename(f"abandoned/changes/{stem}")
    root = Path.cwd()

    @virtual
    async def run() -> None:
        async with BackedUpSite(root, 3) as site:
            locations = [root / name for name in ("abandoned", "behind", "current")]
            await start(site, locations, "--if-backups-exist=restore")
            assert set(content_of(site.leader.state)) == CURRENT

    run()


@virtual
async def test_operator_chooses_between_production_and_a_staging_copy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.chdir(tmp_path)
    locations = [tmp_path / "backups", tmp_path / "staging"]
    async with BackedUpSite(tmp_path, 2) as site:
        await start(site, locations[:1] * 2)
        await write(site, b"common")
        site.move()
        site.restore()
        locations[1].mkdir()
        await start(site, locations[1:] * 2)
        await write(site, b"trial")
        await site.lose_all_disks()
        site.move()
        await write(site, b"later")
        outcome, keys = restore(*locations)
        assert (outcome.status, keys) == (1, set())
        choices = re.findall(r"--from (\S+) \(.*?peer URLs: http://10.0.0.(\d)", outcome.err)
        assert [restore(*locations, "--from", file)[1] for file, _ in choices] == [
            {b"common", b"later"},
            {b"common", b"trial"},
        ]
        await site.lose_all_disks()
        with pytest.raises(AssertionError, match="no progress"):
            await start(site, locations, "--if-backups-exist=restore")
        assert "they have backups of several clusters" in caplog.text
