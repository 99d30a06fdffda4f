"""`snapshot prune` deletes replaced branches, and never changes what a restore chooses."""

import asyncio
import errno
import math
import re
import shutil
from pathlib import Path
from unittest.mock import patch

import pytest

from pyetcd.backup.archive.branches import Branches
from pyetcd.backup.archive.catalog import Listing, Name
from pyetcd.backup.archive.choice.best_copy import list_locations, read_best
from pyetcd.backup.archive.choice.replaced import plan_deletions
from pyetcd.backup.archive.directory import Directory
from pyetcd.backup.archive.markers import Marker, Stop, list_markers
from pyetcd.backup.archive.replay import Goal
from pyetcd.backup.errors import BackupError
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.v2.commands import CreateRole, Set
from tests.pyetcd.backup.archive.branching import (
    files_of,
    restore,
    restored_keys,
    run_beside_a_copy,
    write,
)
from tests.pyetcd.backup.archive.machines import (
    HOUR,
    BackedUpSite,
    Outcome,
    ctl,
    without_threads,
)
from tests.pyetcd.backup.archive.sample_backups import backup, changed, recorded, skip_replays
from tests.pyetcd.backup.archive.simulated import Storage
from tests.support.virtual_time import virtual

pytestmark = pytest.mark.usefixtures("virtual_backups")

KEYS = {b"first", b"restored", b"forced"}


@pytest.fixture(scope="module")
def three_branches(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a location with two full backups of each branch. The last two share a cluster ID."""
    root = tmp_path_factory.mktemp("branches")

    @virtual
    async def run() -> None:
        async with BackedUpSite(root, 1) as site:

            async def live(key: bytes) -> None:
                await write(site, key)
                site.step_clocks(HOUR)
                await site.back_up()
                for _ in range(2):
                    await write(site, key)
                await asyncio.sleep(2)

            await site.start()
            await live(b"first")
            await restore(site)
            await live(b"restored")
            await site.force_outdated()
            await live(b"forced")

    with without_threads():
        run()
    return root / "backups"


@pytest.fixture
def location(three_branches: Path, tmp_path: Path) -> Path:
    return shutil.copytree(three_branches, tmp_path / "backups")


def files_in(location: Path) -> set[str]:
    return {path.stem for path in (*location.glob("*.db"), *location.glob("changes/*"))}


@pytest.mark.slow
def test_preview_tells_a_forced_branch_from_its_parent(location: Path) -> None:
    current, first, parent = sorted(
        ctl("snapshot", "prune", location).out.splitlines(),
        key=lambda line: (line.startswith("would"), "restored from" in line),
    )
    assert ", forced with --force-new-cluster after log entry" in current
    assert f"cluster {current.split()[2]} restored from cluster {first.split()[3][:-1]}" in parent


@pytest.mark.slow
def test_prune_deletes_only_superseded_branches_and_only_on_request(location: Path) -> None:
    before = sorted(files_in(location))
    preview = ctl("snapshot", "prune", location)
    assert (preview.status, preview.out.count("would delete")) == (0, 2)
    refused = ctl("snapshot", "prune", location, "--yes", "--branch", f"{before[-1]}.db")
    assert "is not a backup of a replaced branch" in refused.err
    assert sorted(files_in(location)) == before
    ctl("snapshot", "prune", location, "--yes", "--branch", f"{before[2]}.db")
    assert sorted(files_in(location)) == before[:2] + before[4:]
    (location / f"{before[0]}.db").write_bytes(b"damaged")
    assert ctl("snapshot", "prune", location, "--yes").status == 0
    assert sorted(files_in(location)) == before[4:]
    assert restored_keys(location) == KEYS


@pytest.mark.slow
def test_interruption_at_any_file_leaves_a_location_that_verifies(location: Path) -> None:
    expected, delete, allowed = sorted(files_in(location))[4:], Directory.delete, []

    def delete_one(directory: Directory, name: str) -> None:
        if not allowed:
            raise OSError(errno.EIO, "The storage is down")
        allowed.clear()
        delete(directory, name)

    results = set()
    with patch.object(Directory, "delete", delete_one):
        while ctl("snapshot", "prune", location, "--yes").status:
            status = ctl("snapshot", "status", location)
            assert status.status == 0, status.err
            results.add(status.err.partition("a restore would use")[2].splitlines()[0])
            allowed.append(True)
    assert len(results) == 1
    assert sorted(files_in(location)) == expected


@pytest.mark.slow
def test_nothing_is_deleted_while_the_current_branch_is_damaged(location: Path) -> None:
    before, last = files_in(location), max(location.glob("changes/*/*.changes"))
    content = last.read_bytes()
    last.write_bytes(b"damaged")
    assert "nothing is deleted" in ctl("snapshot", "prune", location, "--yes").err
    assert files_in(location) == before
    last.write_bytes(content)
    assert ctl("snapshot", "prune", location, "--yes").out.count("deleted cluster") == 2


@pytest.mark.slow
@virtual
async def test_cluster_that_may_be_running_alongside_a_copy_is_kept(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await run_beside_a_copy(site)
        (branches,) = list_locations([Directory(site.location)])
        assert not plan_deletions(branches, [], site.now).deletions
        assert plan_deletions(branches, [], site.now + HOUR).deletions
        await site.propose(PutRequest(b"later"))
        await site.back_up()
        assert "nothing is deleted" in ctl("snapshot", "prune", site.location, "--yes").err


@pytest.mark.slow
def test_branch_is_kept_while_it_proves_that_another_is_superseded(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    root = recorded(backup(HOUR))
    link = recorded(backup(2 * HOUR, cluster=2), root, parent=1)
    early = recorded(backup(3 * HOUR, cluster=3), root, parent=1)
    parent = recorded(backup(4 * HOUR, cluster=4), root, link, early, parent=2)
    cousin = early._replace(name=Name.create(4 * HOUR + 1, 3, "m"))  # It ran beside the parent.
    current = [recorded(backup(5 * HOUR, cluster=5), root, link, cousin, parent, parent=4)]
    branches = Branches(Storage(), Listing([[root], [link], [cousin], [parent], current], {}))
    skip_replays(monkeypatch)
    plan = plan_deletions(branches, [link.name.file], math.inf)
    assert (plan.deletions, [history for history, _ in plan.kept]) == ([], [[link]])
    with patch("pyetcd.ctl.prune.plan_deletions", return_value=plan):
        assert "first delete that branch with --branch" in ctl("snapshot", "prune", tmp_path).err
    named = [saved.name.file for saved in (root, link, cousin, parent)]
    order = [deletion.history for deletion in plan_deletions(branches, named, math.inf).deletions]
    assert order == [[root], [cousin], [link], [parent]]


@pytest.mark.slow
@pytest.mark.parametrize("current_time", [HOUR, 3 * HOUR])
def test_future_dated_branch_is_kept_until_the_current_one_has_a_later_backup(
    current_time: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = recorded(backup(2 * HOUR))
    current = [recorded(backup(current_time, cluster=2), old, parent=1)]
    skip_replays(monkeypatch)
    plan = plan_deletions(Branches(Storage(), Listing([[old], current], {})), [], math.inf)
    assert (len(plan.kept), len(plan.deletions)) == ((1, 0) if current_time == HOUR else (0, 1))


@pytest.mark.slow
def test_backup_that_a_forced_cluster_saves_during_a_prune_is_kept(location: Path) -> None:
    (branches,) = list_locations([Directory(location)])
    newest = max(branches.listing.names)
    saved = Name.create(newest.time + HOUR, newest.cluster_id, "m")
    shutil.copy(location / newest.file, location / saved.file)
    changes = shutil.copytree(location / newest.folder, location / saved.folder)
    expected = set(changes.iterdir())
    for deletion in plan_deletions(branches, [], math.inf).deletions:
        deletion.run(branches.location)
    assert len(files_in(location)) == 3
    assert set(changes.iterdir()) == expected


@pytest.mark.sampled
def test_changes_of_a_forced_cluster_are_kept_if_its_dates_overlap_the_replaced_branch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = [recorded(backup(HOUR)), recorded(backup(3 * HOUR))]  # Its clock was ahead.
    current = [recorded(backup(hour * HOUR), old[-1], parent=1, generation=1) for hour in (2, 4)]
    for saved in (*old, *current):
        (tmp_path / saved.name.folder).mkdir(parents=True)
    skip_replays(monkeypatch)
    branches = Branches(Directory(tmp_path), Listing([old, current], {}))
    (deletion,) = plan_deletions(branches, [], math.inf).deletions
    assert deletion.folders == [saved.name.folder for saved in old]


@pytest.mark.slow
def test_interrupted_deletion_of_a_named_branch_can_be_repeated(location: Path) -> None:
    before = sorted(files_in(location))
    (location / f"{before[0]}.db").unlink()
    assert ctl("snapshot", "prune", location, "--yes", "--branch", f"{before[0]}.db").status == 0
    assert sorted(files_in(location)) == before[2:]


@pytest.mark.slow
def test_unreadable_forced_branch_is_not_deleted_with_its_predecessor(tmp_path: Path) -> None:
    @virtual
    async def run() -> None:
        async with BackedUpSite(tmp_path, 1) as site:
            await site.start()
            await write(site, b"first")
            await site.machines[0].kill()
            site.step_clocks(60)
            await site.force_outdated()
            await write(site, b"forced")
            site.step_clocks(60)
            await restore(site)
            await write(site, b"restored")

    run()
    location = tmp_path / "backups"
    first, forced, current = sorted(files_in(location))
    (location / f"{forced}.db").write_bytes(b"unreadable")
    assert ctl("snapshot", "prune", location, "--yes", "--branch", f"{first}.db").status == 0
    assert sorted(files_in(location)) == [forced, current]


def prune_later(site: BackedUpSite, *flags: object) -> Outcome:
    with patch("time.time", return_value=site.now + 600):
        return ctl("snapshot", "prune", site.location, *flags)


def unique_writes(outcome: Outcome) -> list[str]:
    return re.findall("writes that only this branch holds: (.*)", outcome.err)


@pytest.mark.slow
@pytest.mark.parametrize("is_on_same_addresses", [False, True])
@virtual
async def test_unrelated_cluster_is_deleted_only_by_name(
    tmp_path: Path, is_on_same_addresses: bool
) -> None:
    (tmp_path / "shop").mkdir()
    async with BackedUpSite(tmp_path, 1) as site:
        await site.start(f"--backup-dir={tmp_path / 'shop'}")
        await write(site, b"shop")
        (file,) = (tmp_path / "shop").glob("*.db")
        snapshot = shutil.copy(file, tmp_path / "shop.snapshot")
        await site.lose_all_disks()
        await site.start("--initial-cluster-token=billing")
        await write(site, b"billing")
        (billing,) = files_of(site)
        await site.lose_all_disks()
        if not is_on_same_addresses:
            site.move()
        site.restore(source=snapshot)
        await asyncio.sleep(2)
        await site.start()
        await write(site, b"restored")
        refused = prune_later(site, "--yes")
        assert billing.exists()
        assert "--branch" in refused.out + refused.err
        found = restored_keys(site.location)
        assert found == {b"restored"} if is_on_same_addresses else "choose one" in found
        deleted = prune_later(site, "--yes", "--branch", billing)
        assert (deleted.status, unique_writes(deleted)) == (0, ["possibly all"])
        assert "keys: 1, revision: 2" in deleted.err
        assert files_in(site.location) == {file.stem for file in files_of(site)}


@pytest.mark.slow
@virtual
async def test_rival_of_the_current_cluster_is_deleted_by_name_once_it_has_stopped(
    tmp_path: Path,
) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        (trial,) = await run_beside_a_copy(site)
        await write(site, b"later")
        both = f"--branch={trial}", f"--branch={files_of(site)[0]}"
        for refused in prune_later(site, "--yes"), prune_later(site, "--yes", *both):
            problem, *choices = refused.err.splitlines()
            assert (refused.status, refused.out) == (1, "")
            assert "several clusters, so nothing is deleted" in problem
            assert [choice.split()[0] for choice in choices] == ["--branch"] * 2
            assert f"--branch {trial.name} (keys: " in refused.err
        assert "no readable full backup named 1f" in prune_later(site, "--branch=1f").err
        flags = "snapshot", "prune", site.location, "--yes", "--branch", trial
        assert "may still be running" in site.ctl(*flags).out
        site.step_clocks(HOUR)
        await site.back_up()
        assert site.ctl(*flags).status == 0
        assert restored_keys(site.location) == {b"common", b"later"}


@pytest.mark.slow
@pytest.mark.parametrize("saved", ["changes", "full backup"])
@virtual
async def test_any_recent_file_shows_that_a_rival_may_be_running(
    tmp_path: Path, saved: str
) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await run_beside_a_copy(site)
        await write(site, b"later")
        await site.back_up()
        await asyncio.sleep(60)
        if saved == "changes":
            await write(site, b"recent")
        else:
            site.step_clocks(HOUR)
            await site.back_up()
        await asyncio.sleep(2)
        for seconds in (0, 290, 310):
            with patch("time.time", return_value=site.now + seconds):
                listing = ctl("snapshot", "prune", site.location, "--branch", files_of(site)[0])
            assert ("it has just saved a file" in listing.out) == (seconds < 300), seconds


@pytest.mark.slow
@virtual
async def test_listing_shows_the_writes_that_a_forced_survivor_lacked(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        await site.start()
        await write(site, b"common")
        survivor = next(machine for machine in site.machines if machine is not site.leader)
        await survivor.kill()
        await site.propose(Set("/lost", "value", directory=False, ttl=None, refresh=False))
        for number in range(7):
            await write(site, b"lost%d" % min(number, 5))
        for machine in site.machines:
            if machine is not survivor:
                await machine.wipe()
        await site.start("--force-new-cluster", only=[survivor])
        await write(site, b"forced")
        listing = prune_later(site)
        assert [line.split()[0] for line in listing.out.splitlines()] == ["keeping", "would"]
        assert re.findall(r"  keys: (\d+)", listing.err) == ["2", "8"]
        assert re.fullmatch(
            r"7 \(revisions 3 to 9, since 20.*, to 6 keys: lost0 lost1 lost2 lost3 lost4 \.\.\.\)"
            " and 1 of the v2 API",
            *unique_writes(listing),
        )


@pytest.mark.slow
@virtual
async def test_listing_shows_the_writes_that_repeated_restores_have_undone(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await site.start()
        await write(site, b"good")
        await asyncio.sleep(3)
        moment = math.floor(site.now) - 1
        (first,) = files_of(site)
        await write(site, b"accident")
        site.step_clocks(HOUR)
        await site.back_up()
        for key in (b"abandoned", b"current"):
            await restore(site, f"--at=@{moment}")
            await write(site, key)
        listing = prune_later(site)
        assert [line.split()[0] for line in listing.out.splitlines()] == ["keeping"] * 2 + ["would"]
        abandoned, undone = unique_writes(listing)
        assert abandoned == "possibly all"
        assert re.fullmatch(r"1 \(revision 3, since .*, to 1 key: accident\)", undone)
        first.unlink()
        assert unique_writes(prune_later(site))[1] == "all after revision 2"


@pytest.mark.slow
@pytest.mark.parametrize("has_v2_role", [False, True])
@virtual
async def test_listing_does_not_count_the_members_own_writes(
    tmp_path: Path, has_v2_role: bool
) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await site.start()
        await write(site, b"good")
        await asyncio.sleep(3)
        moment = math.floor(site.now) - 1
        await site.machines[0].kill()
        await site.start()
        if has_v2_role:
            await site.propose(CreateRole("app", ((), ()), None, None))
        await write(site, b"accident")
        await restore(site, f"--at=@{moment}")
        await write(site, b"current")
        (undone,) = unique_writes(prune_later(site))
        assert undone.endswith(" of the v2 API" if has_v2_role else "to 1 key: accident)")


@pytest.mark.slow
def test_listing_shows_that_a_complete_recovery_has_lost_nothing(location: Path) -> None:
    assert unique_writes(ctl("snapshot", "prune", location)) == ["none", "none"]


@pytest.mark.sampled
def test_recorded_fork_is_ignored_if_the_data_contradicts_it(location: Path) -> None:
    """Clusters with the same addresses and token can have the same ID."""
    (branches,) = list_locations([Directory(location)])
    for history in branches.listing.histories:
        if (fork := history[0].summary.ancestry) and fork.revision:
            other = fork._replace(revision=fork.revision - 1)
            history[:] = [changed(saved, ancestry=other) for saved in history]
    plan = plan_deletions(branches, [], math.inf)
    assert [contents.fork is None for contents in plan.contents.values()] == [True, True, False]


@pytest.mark.slow
@virtual
async def test_operator_chooses_if_no_record_relates_two_clusters(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await site.start()
        await write(site, b"first")
        (first,) = files_of(site)
        await site.lose_all_disks()
        site.move()
        site.restore()
        await asyncio.sleep(2)
        await site.start()
        await write(site, b"restored")
    (branches,) = list_locations([Directory(site.location)])
    for history in branches.listing.histories:
        if ancestry := history[0].summary.ancestry:
            # The record of a restore from a file by release 1.4
            ancestry = ancestry._replace(cluster_id=0, first_revision=6 * 10**12)
            history[:] = [changed(saved, ancestry=ancestry) for saved in history]
    with pytest.raises(BackupError, match=f"choose one with .*--from {first.name}"):
        read_best([branches], Goal())


@pytest.mark.sampled
def test_markers_are_deleted_with_their_branch(location: Path) -> None:
    (branches,) = list_locations([Directory(location)])
    first, *_, last = sorted(branches.listing.names)
    stale = [Marker(first.time, name.cluster_id, 7, Stop(1, 1)) for name in (first, last)]
    kept = Marker(last.time, last.cluster_id, 8, Stop(1, 1))
    running = {
        marker for marker in list_markers(branches.location) if marker.cluster_id == last.cluster_id
    }
    for marker in (*stale, kept):
        (location / marker.file).touch()
    assert ctl("snapshot", "prune", location, "--yes").status == 0
    assert set(list_markers(branches.location)) == {kept, *running}
