"""A restored or forced cluster never issues a revision that an earlier branch has used."""

import asyncio
import re
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

import raft
from pyetcd.maintenance.archive.catalog import Catalog
from pyetcd.maintenance.archive.directory import Directory
from pyetcd.server.commands import StartBranch
from pyetcd.server.revision_floor import REVISIONS_PER_SECOND, SKIPPED_REVISIONS, floor_at
from pyetcd.v2 import commands as v2_commands
from pyetcd.v3.errors import V3Error
from pyetcd.v3.machine.commands import GrantLease
from pyetcd.v3.messages.rpc import PutRequest, RangeRequest
from tests.pyetcd.maintenance.archive.machines import (
    HOUR,
    IN_2026,
    YEAR,
    BackedUpSite,
    content_of,
    ctl,
    without_threads,
)
from tests.virtual_time import virtual

WRONG_CLOCK = "is ahead of the clock"
BEHIND = "is behind its own backups"


@pytest.fixture(autouse=True)
def _virtual_backups() -> Iterator[None]:
    with without_threads():
        yield


async def begin(site: BackedUpSite) -> Path:
    """Start a cluster with one key, and return a copy of its backup outside the location."""
    site.step_clocks(IN_2026 - site.now)
    await site.start()
    await site.propose(PutRequest(b"old", b"value"))
    site.step_clocks(HOUR)
    await site.back_up()
    return Path(shutil.copy(max(site.location.glob("*.db")), site.location.with_name("file")))


async def write(site: BackedUpSite) -> tuple[int, int]:
    """Write through both APIs, and return the revision and the v2 index."""
    await site.propose(PutRequest(b"key", b"value"))
    event = await site.propose(v2_commands.Set("/key", "value", False, None, False))
    return site.leader.state.revision, event.etcd_index


async def restore(site: BackedUpSite, *flags: str, source: Path | None = None) -> None:
    await site.lose_all_disks()
    assert {outcome.status for outcome in site.restore(*flags, source=source)} == {0}
    await site.start()


def assert_lost(site: BackedUpSite, seen: tuple[int, int]) -> None:
    """Assert that clients which resume after `seen` get an error from every running member."""
    for machine in filter(lambda machine: machine.is_voter, site.machines):
        with pytest.raises(V3Error, match="compacted"):
            machine.state.store.range(RangeRequest(b"key", revision=seen[0] + 1))
        assert machine.server.applier.states[0].store.events.first_index > seen[1] + 1


def assert_at_floor(site: BackedUpSite) -> None:
    floor = floor_at(int(site.now * 1e9))
    assert floor - 10 * REVISIONS_PER_SECOND < site.leader.state.revision <= floor


@pytest.mark.parametrize(
    ("unix_seconds", "floor"),
    [(0, 0), (1_735_689_600, 0), (1_735_689_610, 1_000_000), (253_402_300_799, 0)],
)
def test_revision_floor_counts_from_2025_and_ignores_absurd_clocks(
    unix_seconds: int, floor: int
) -> None:
    assert floor_at(unix_seconds * 10**9) == floor


@pytest.mark.slow
@virtual
async def test_restores_in_quick_succession_start_at_increasing_revisions(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """The margin that a location adds must not carry a branch past the next restore of a file."""
    async with BackedUpSite(tmp_path, 3) as site:
        file = await begin(site)
        for source in (file, file, None, None, file):
            seen = await write(site)
            await site.back_up()
            await restore(site, source=source)
            assert_lost(site, seen)
            assert_at_floor(site)
            assert len({machine.state.revision for machine in site.machines}) == 1
        assert not site.metric("restore_ambiguous")
        assert WRONG_CLOCK not in caplog.text
        assert "does not continue its backup" not in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("error", [-10 * YEAR, -HOUR, 200 * YEAR])
@virtual
async def test_backups_bound_the_revision_if_a_clock_is_wrong(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, error: int
) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await begin(site)
        await restore(site)
        for step in (error, -error):
            await site.back_up()
            seen = await write(site)  # The backups never get this write.
            await site.lose_all_disks()
            site.step_clocks(step)
            await restore(site)
            assert_lost(site, seen)
        assert site.leader.state.revision < 2**53
        assert WRONG_CLOCK in caplog.text


@pytest.mark.slow
@virtual
async def test_explicit_bump_is_exact(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        await restore(site, "--bump-revision=500", "--mark-compacted", source=await begin(site))
        assert site.leader.state.revision == 502


@pytest.mark.slow
@virtual
async def test_late_member_and_restarts_keep_the_revision(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        await begin(site)
        await restore(site)
        await site.back_up()
        await site.lose_all_disks()
        site.restore()  # The directories are now ahead of the floor.
        await site.start(only=site.machines[:2])
        revision, _ = await write(site)
        await site.start()
        assert {machine.state.revision for machine in site.machines} == {revision}
        for machine in site.machines:
            await machine.kill()
        await site.start()
        assert {machine.state.revision for machine in site.machines} == {revision}
        assert not any(machine.errors for machine in site.machines)


@pytest.mark.slow
@virtual
async def test_lease_expires_only_after_the_revision_is_chosen(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        await begin(site)
        await restore(site)
        await site.propose(GrantLease(7, 2))
        await site.propose(PutRequest(b"leased", lease=7))
        await site.back_up()
        await site.lose_all_disks()
        site.restore()
        await site.start(only=site.machines[:2])  # The leader waits for the third member.
        await site.until(lambda: b"leased" not in content_of(site.leader.state))
        assert_at_floor(site)


@pytest.mark.slow
@virtual
async def test_keys_keep_their_timestamps_across_branches(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await begin(site)
        written = {2: site.leader.state.revision_times.time_of(2)}
        assert written[2] >= IN_2026
        for _ in range(3):
            site.step_clocks(100)
            await restore(site)
            revision, _ = await write(site)
            written[revision] = site.leader.state.revision_times.time_of(revision)
            assert abs(written[revision] - site.now) < 2
            await site.back_up()
        await site.machines[0].kill()
        await site.start()
        assert {key: site.leader.state.revision_times.time_of(key) for key in written} == written


@pytest.mark.slow
@pytest.mark.parametrize("backups", ["ahead", "level", "lost"])
@virtual
async def test_forced_survivor_skips_the_revisions_that_it_missed(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, backups: str
) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        await begin(site)
        survivor, *others = sorted(site.machines, key=lambda machine: machine is site.leader)
        if backups != "level":
            await survivor.kill()
        seen = await write(site)
        await site.back_up()
        newest = max(site.location.glob("*.db"))
        await survivor.kill()
        for machine in others:
            await machine.wipe()
        if backups == "lost":
            shutil.rmtree(site.location)
        await site.start("--force-new-cluster", only=[survivor])
        assert_lost(site, seen)
        assert_at_floor(site)
        assert (BEHIND in caplog.text) == (backups == "ahead")
        assert ("cannot tell whether the backups" in caplog.text) == (backups == "lost")
        if backups == "ahead":
            assert f"snapshot restore {site.location} --from {newest.name}" in caplog.text
            assert "drop any made since forcing, stop it, move its data directory" in caplog.text
            command = re.findall("pyetcdctl (snapshot restore .*)", caplog.text)[-1]
            pasted = ctl(*shlex.split(command), "--data-dir", tmp_path / "pasted")
            assert pasted.status == 128
            assert "--initial-cluster" in pasted.err
            await site.back_up()
            await restore(site, "--from", newest.name)
            assert b"key" in content_of(site.leader.state)


@pytest.mark.slow
@virtual
async def test_forcing_a_disk_of_a_cluster_that_was_restored_since_warns(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await begin(site)
        old_disk = await site.machines[0].save_disk()
        await restore(site)
        seen = await write(site)
        await site.back_up()
        await site.machines[0].mount(old_disk)
        site.step_clocks(-YEAR)
        await site.start("--force-new-cluster")
        assert_lost(site, seen)
        assert site.leader.state.revision > seen[0] + SKIPPED_REVISIONS // 2
        assert "which was restored from this one" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("recoveries", [("location", "location"), ("file",), ("force",)])
@virtual
async def test_forcing_a_disk_of_any_earlier_branch_warns(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, recoveries: tuple[str, ...]
) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        (machine,), file = site.machines, await begin(site)
        shorter_log = await machine.save_disk()
        await site.start()
        for _ in range(10):
            await write(site)
        old_disk = await machine.save_disk()
        for recovery in recoveries:
            if recovery == "force":
                await machine.mount(shorter_log)
                await site.start("--force-new-cluster")
            else:
                await restore(site, source=file if recovery == "file" else None)
            await site.back_up()
        await machine.mount(old_disk)
        caplog.clear()
        await site.start("--force-new-cluster")
        assert f"{BEHIND}, which hold a later branch" in caplog.text


@pytest.mark.slow
@virtual
async def test_earlier_branch_with_higher_revisions_is_not_ahead_of_the_survivor(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        file = await begin(site)
        for step in (HOUR, -HOUR):
            await site.lose_all_disks()
            site.step_clocks(step)
            await restore(site, source=file)
            await site.back_up()
        await site.machines[0].kill()
        await site.start("--force-new-cluster")
        assert BEHIND not in caplog.text


@pytest.mark.slow
@virtual
async def test_leftover_force_flag_forces_again_only_if_writes_were_lost(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await begin(site)
        (machine,) = site.machines
        await machine.kill()
        await site.start("--force-new-cluster")
        assert_at_floor(site)
        revision, _ = await write(site)
        await site.back_up()
        old_disk = await machine.save_disk()
        await site.start("--force-new-cluster")
        assert (machine.state.revision, machine.state.store.compact_revision + 1) == (revision,) * 2
        seen = await write(site)
        await site.back_up()
        await machine.mount(old_disk)
        await asyncio.sleep(1)
        await site.start("--force-new-cluster")
        assert_lost(site, seen)


@pytest.mark.slow
@virtual
async def test_writes_before_the_last_member_starts_get_the_right_time(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        await begin(site)
        await restore(site)
        await site.back_up()
        await site.lose_all_disks()
        site.step_clocks(600)
        site.restore()  # The directories are now ahead of the floor.
        await site.start(only=site.machines[:2])
        revision, _ = await write(site)
        written = site.now
        assert abs(site.leader.state.revision_times.time_of(revision) - written) < 2
        await site.start()
        await asyncio.sleep(1)
        assert abs(site.leader.state.revision_times.time_of(revision) - written) < 2


@pytest.mark.slow
@virtual
async def test_forced_cluster_never_continues_the_backups_of_the_lost_one(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        await begin(site)
        survivor = next(machine for machine in site.machines if machine is not site.leader)
        await survivor.kill()
        await write(site)
        site.step_clocks(HOUR)
        await site.back_up()
        for machine in site.machines:
            await machine.kill()
        away = site.location.rename(tmp_path / "unmounted")
        await site.start("--force-new-cluster", only=[survivor])
        await asyncio.sleep(20)
        for _ in range(50):  # The log and its snapshot pass the lost cluster's last backup.
            await write(site)
        await site.until(lambda: survivor.server.node.core.snapshot_index > 50)
        await survivor.kill()
        away.rename(site.location)
        await site.start(only=[survivor])
        await asyncio.sleep(5)
        assert len(Catalog(Directory(site.location)).read().histories) == 2


@pytest.mark.slow
@virtual
async def test_leader_does_not_propose_the_revision_jump_alongside_an_older_release(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        file = await begin(site)
        monkeypatch.setattr("pyetcd.member.introduce", lambda _: "1.3.0")
        await restore(site, source=file)
        assert site.leader.state.revision == SKIPPED_REVISIONS + 2
        assert caplog.text.count("runs an older release") == 3


@pytest.mark.slow
@virtual
async def test_member_serves_only_after_a_snapshot_has_compacted_the_branch_entry(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await begin(site)
        (machine,) = site.machines
        await machine.kill()
        with monkeypatch.context() as busy:
            busy.setattr(raft.Node, "save_snapshot", lambda *_: False)
            machine.flags = [*site.flags, "--force-new-cluster"]
            machine.start()
            await asyncio.sleep(10)
            assert machine.state.revision > SKIPPED_REVISIONS
            assert not machine.is_voter
        await site.until(lambda: machine.is_voter)
        await machine.kill()
        with monkeypatch.context() as full:
            # A member whose disk has no space for a snapshot serves anyway.
            full.setattr(raft.Node, "save_snapshot", lambda _, given_up: given_up())
            await restore(site)
            assert_at_floor(site)


@pytest.mark.slow
@virtual
async def test_own_revision_bounds_a_forced_member_with_a_slow_clock_and_no_backups(
    tmp_path: Path,
) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await begin(site)
        await restore(site)
        seen = await write(site)
        await site.machines[0].kill()
        shutil.rmtree(site.location)
        site.step_clocks(-HOUR)
        await site.start("--force-new-cluster")
        assert min(await write(site)) > max(seen) + SKIPPED_REVISIONS // 2


@pytest.mark.slow
@virtual
async def test_duplicate_start_branch_command_changes_nothing(tmp_path: Path) -> None:
    """A leader proposes the command again if its first proposal times out."""
    async with BackedUpSite(tmp_path, 1) as site:
        await begin(site)
        await restore(site)
        revision, index = await write(site)
        await site.propose(StartBranch(site.leader.server.wall_clock(), 2, 0))
        assert await write(site) == (revision + 1, index + 1)


@pytest.mark.slow
@virtual
async def test_late_member_receives_a_snapshot_instead_of_the_branch_entry(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        await begin(site)
        await site.lose_all_disks()
        site.restore()
        await site.start(only=site.machines[:2])
        late = site.machines[2]
        await site.start(only=[late])
        assert late.state.revision == site.leader.state.revision
        assert not late.server.applier.branch_index


@pytest.mark.slow
@virtual
async def test_automatic_restore_exceeds_a_replaced_branch_that_is_ahead_of_the_clock(
    tmp_path: Path,
) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        file = await begin(site)
        await restore(site, f"--bump-revision={10**14}", "--mark-compacted", source=file)
        revision, _ = await write(site)
        await site.back_up()
        flags = "--bump-revision=500", "--mark-compacted", "--initial-cluster-token=second"
        await restore(site, *flags, source=file)
        await site.back_up()
        await site.lose_all_disks()
        await site.start("--initial-cluster-state=auto", "--if-backups-exist=restore")
        assert site.leader.state.revision > revision


@pytest.mark.slow
@pytest.mark.parametrize("is_copy", [True, False])
@virtual
async def test_second_force_starts_a_branch_unless_the_flag_was_just_left_on(
    tmp_path: Path, is_copy: bool
) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await begin(site)
        (machine,) = site.machines
        await machine.kill()
        site.flags = []  # No backups reveal the lost writes.
        await site.start("--force-new-cluster")
        old_disk = await machine.save_disk()
        await site.start()
        seen = await write(site)
        await (machine.mount(old_disk) if is_copy else machine.kill())
        await asyncio.sleep(1)
        await site.start("--force-new-cluster")
        assert_lost(site, seen)


@pytest.mark.slow
@virtual
async def test_forcing_a_restored_directory_that_never_ran_starts_at_the_floor(
    tmp_path: Path,
) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        await begin(site)
        await restore(site)
        await site.back_up()
        await site.lose_all_disks()
        site.restore()  # The directories are now ahead of the floor.
        await site.start("--force-new-cluster", only=site.machines[:1])
        assert_at_floor(site)
