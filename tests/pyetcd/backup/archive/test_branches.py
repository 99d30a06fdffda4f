"""Which cluster a restore chooses if several have saved backups. `life.py` has the usual cases."""

import asyncio
import math
import re
import shutil
from pathlib import Path

import pytest

from pyetcd.backup.archive.catalog import Catalog
from pyetcd.backup.archive.directory import Directory
from pyetcd.backup.backup import skip_past
from pyetcd.backup.creating import SKIPPED_REVISIONS
from pyetcd.backup.reading import read
from pyetcd.member.bootstrap.restored_peers import _explain
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.server.branches.ancestry import Ancestry
from scripts.sim.machine import Machine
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
    content_of,
    ctl,
)
from tests.support.virtual_time import virtual

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("virtual_backups")]


@pytest.mark.parametrize("is_idle", [False, True])
@virtual
async def test_copy_does_not_replace_a_cluster_that_keeps_running(
    tmp_path: Path, is_idle: bool
) -> None:
    async with BackedUpSite(tmp_path, 1, *(["--backup-interval=20s"] if is_idle else [])) as site:
        trial = await run_beside_a_copy(site)
        if is_idle:
            await asyncio.sleep(20)
        else:
            await write(site, b"later")
        keys = {b"common"} if is_idle else {b"common", b"later"}
        error = restored_keys(site.location)
        assert re.search(rf"{trial[-1].name} \(keys: 2, revision: 10+\d, last write: 20", error)
        assert f"--from {files_of(site)[-1].name} (keys: {len(keys)}, " in error
        status = ctl("snapshot", "status", site.location)
        assert (status.status, status.err.count("(possibly current)")) == (1, 2)
        assert f", with --from {trial[-1].name}" in status.err
        await site.until(lambda: site.metric("restore_ambiguous"))

        for file in trial:
            file.unlink()
            shutil.rmtree(site.location / "changes" / file.stem)
        await site.until(lambda: not site.metric("restore_ambiguous"))
        assert restored_keys(site.location) == keys


@virtual
async def test_late_stop_of_a_leftover_member_does_not_revive_its_history(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        await site.start()
        await write(site, b"common")
        leftover = site.leader
        await site.propose(PutRequest(b"not shipped"))
        for machine in site.machines:
            if machine is not leftover:
                await machine.kill()
        await asyncio.sleep(60)
        site.move()
        await restore(site)
        await write(site, b"new")
        await asyncio.sleep(60)
        keys = restored_keys(site.location)
        assert b"new" in keys
        await leftover.stop()
        assert restored_keys(site.location) == keys


@virtual
async def test_operator_has_to_choose_between_branches_only_once(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await run_beside_a_copy(site)
        await write(site, b"later")
        first = site.leader.server.cluster_id
        await restore(site, "--from", files_of(site)[-1])
        await write(site, b"last")
        assert site.leader.state.store.revision > 2 * SKIPPED_REVISIONS
        assert restored_keys(site.location) == {b"common", b"later", b"last"}
        status = ctl("snapshot", "status", site.location)
        assert status.status == 0
        assert re.findall(r"^cluster \w+ (.*)", status.err, re.MULTILINE) == [
            "(replaced)",
            f"(replaced), restored from cluster {first:x} at revision 2",
            f"(current), restored from cluster {first:x} at revision 3",
        ]


@virtual
async def test_restore_does_not_replace_an_unrelated_cluster(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 1, "--if-backups-exist=ignore") as site:
        for key in (b"one", b"other", b"one", b"other"):
            site.move()
            await site.start()
            await write(site, key)
        await site.spares[0].wipe()
        await restore(site, "--from", files_of(site)[-1])
        await write(site, b"restored")
        assert restored_keys(site.location).count("--from") == 2


@pytest.mark.parametrize("is_restored_again", [False, True])
@virtual
async def test_old_copy_of_a_restored_disk_replaces_nothing(
    tmp_path: Path, is_restored_again: bool, caplog: pytest.LogCaptureFixture
) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await site.start()
        await write(site, b"first")
        await restore(site)
        copy = await site.machines[0].save_disk()
        site.step_clocks(HOUR)
        await site.start()
        for key in (b"lost", b"by", b"the copy"):
            await write(site, key)
        site.step_clocks(HOUR)
        await site.back_up()
        if is_restored_again:
            await restore(site)
            await write(site, b"current")
        await site.machines[0].mount(copy)
        await site.start()
        await write(site, b"stale")
        assert "it has lost data" in caplog.text
        assert "has backups of several clusters" in restored_keys(site.location)


@virtual
async def test_time_whose_backups_have_expired_is_not_restored_from_the_predecessor(
    tmp_path: Path,
) -> None:
    limits = "--max-backups=1", "--max-daily-backups=0", "--max-weekly-backups=0"
    async with BackedUpSite(tmp_path, 1, *limits) as site:
        await site.start()
        await write(site, b"first")
        await restore(site)
        await write(site, b"second")
        moment = math.ceil(site.now)
        site.step_clocks(HOUR)
        await write(site, b"third")
        await asyncio.sleep(1)
        error = restored_keys(site.location, "--at", f"@{moment}")
        assert f"the oldest backup of cluster {site.leader.server.cluster_id:x} in" in error


@virtual
async def test_revisions_exceed_those_of_a_cluster_whose_backup_is_damaged(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await site.start()
        await write(site, b"first")
        (first,) = files_of(site)
        await restore(site)
        await write(site, b"second")
        seen = site.leader.state.store.revision
        files_of(site)[0].write_bytes(b"damaged")
        await restore(site, "--from", first)
        assert site.leader.state.store.revision > seen


@virtual
async def test_automatic_restore_skips_at_least_as_many_revisions_as_the_command(
    tmp_path: Path,
) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await site.start()
        await write(site, b"first")
        (first,) = files_of(site)
        await restore(site)
        await write(site, b"second")
        seen = site.leader.state.store.revision
        await site.lose_all_disks()
        first.write_bytes(b"damaged")
        assert restored_keys(site.location) == {b"first", b"second"}
        expected = read(tmp_path / "scratch")[2].store.revision
        await site.start("--if-backups-exist=restore")
        assert site.leader.state.store.revision >= expected > seen + SKIPPED_REVISIONS


@virtual
async def test_cluster_forced_at_the_index_of_a_full_backup_starts_a_branch(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        await site.start()
        await write(site, b"common")
        # Reach the next hour without a jump, which the leader would log after the backup.
        site.step_clocks(2 * HOUR - site.now % HOUR - 5)
        await asyncio.sleep(7)
        await site.back_up()
        newest = Catalog(Directory(site.location)).read().histories[0][-1]
        survivor = next(other for other in site.machines if other is not site.leader)
        assert newest.summary.position.index == survivor.server.raft_index
        await survivor.kill()
        await write(site, b"lost")
        for machine in site.machines:
            if machine is not survivor:
                await machine.wipe()
        await site.start("--force-new-cluster", only=[survivor])
        await write(site, b"forced")
        assert "it has lost data" not in caplog.text
        assert restored_keys(site.location) == {b"common", b"forced"}
        assert restored_keys(site.location, "--from", newest.name.file) == {b"common", b"lost"}
        _, (forced, *_) = Catalog(Directory(site.location)).read().histories
        # A count would differ between locations.
        assert forced.summary.generation == survivor.server.applier.ancestry.started_at


async def start_with_separate_locations(site: BackedUpSite, *flags: str) -> dict[Machine, Path]:
    locations = {owner: site.location.with_name(f"backups-{owner.name}") for owner in site.machines}
    for machine, location in locations.items():
        location.mkdir(exist_ok=True)
        machine.flags = [*site.flags, f"--backup-dir={location}", "--backup-interval=20s", *flags]
        machine.start()
    await site.until(lambda: all(member.is_voter for member in site.machines))
    await asyncio.sleep(5)
    return locations


@pytest.mark.parametrize("is_shared", [False, True])
@virtual
async def test_every_location_gets_one_backup_of_a_new_branch_within_seconds(
    tmp_path: Path, is_shared: bool
) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        locations = {machine: tmp_path / f"of-{machine.name}" for machine in site.machines}
        if is_shared:
            locations = dict.fromkeys(site.machines, site.location)

        def missing() -> list[Machine]:
            metrics = {machine: list(machine.member._parts.metrics()) for machine in site.machines}
            return [
                machine
                for machine, found in metrics.items()
                for metric in found
                if metric.name == "pyetcd_backup_missing" and metric.rows[0][1]
            ]

        for branches in (1, 2):
            for machine, location in locations.items():
                location.mkdir(exist_ok=True)
                machine.flags = [*site.flags, f"--backup-dir={location}"]
                machine.start()
            await site.until(lambda: all(machine.is_voter for machine in site.machines))
            await asyncio.sleep(0.5)
            assert is_shared or len(missing()) == 2
            await asyncio.sleep(4)
            assert missing() == []
            assert {len(list(each.glob("*.db"))) for each in locations.values()} == {branches}
            await site.lose_all_disks()
            site.restore(source=locations[site.machines[0]])


@virtual
async def test_members_that_received_the_restored_state_record_its_ancestry(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        await start_with_separate_locations(site)
        await site.propose(PutRequest(b"key"))
        await asyncio.sleep(3)
        predecessor = site.leader.server.cluster_id
        await site.lose_all_disks()
        locations = await start_with_separate_locations(site, "--if-backups-exist=restore")
        for location in locations.values():
            shown = ctl("snapshot", "status", location).err
            assert f"(current), restored from cluster {predecessor:x} at revision 2" in shown


@virtual
async def test_members_restored_from_different_locations_report_the_newest(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        locations = await start_with_separate_locations(site)
        first, newest, last = site.machines
        # Each location misses other writes.
        for machine in (first, last, newest):
            await site.propose(PutRequest(machine.name.encode()))
            await asyncio.sleep(3)
            locations[machine] = shutil.copytree(
                locations[machine], tmp_path / f"of-{machine.name}"
            )
        await site.lose_all_disks()
        for machine in site.machines:
            target = "--name", machine.name, "--data-dir", machine.directory
            ctl("snapshot", "restore", locations[machine], site.initial_cluster, *target)
            machine.start()
        await asyncio.sleep(10)
        assert caplog.text.count(f"{newest.name} has the newest data") >= 3
        assert "their --at times differed" in caplog.text

        await site.lose_all_disks()
        caplog.clear()
        site.restore(source=locations[newest])
        await site.start()
        assert len(content_of(site.leader.state)) == 3
        assert "were restored from" not in caplog.text


def test_log_index_breaks_a_tie_between_locations_with_the_same_revision() -> None:
    """Writes of the v2 API, leases and users leave the revision unchanged."""
    records = {name: Ancestry(1, index, 1, 5) for name, index in {"a": 7, "b": 9, "c": 8}.items()}
    assert "b has the newest data" in _explain(records)


@pytest.mark.parametrize(
    ("later", "step", "expected"),
    [
        (0, 10**9, (10**9, "salt")),
        (10**9, 10**9, (2 * 10**9, "salt+2")),
        (499, 1000, (1000, "salt+1x1000")),
        (990, 1000, (2000, "salt+2x1000")),
        (1499, 1000, (2000, "salt+2x1000")),
        (5000, 0, (0, "salt+0x0")),
    ],
)
def test_restore_skips_revisions_in_whole_steps_with_a_margin(
    later: int, step: int, expected: object
) -> None:
    assert skip_past(later, "salt", step) == expected
