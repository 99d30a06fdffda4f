"""Restores whose location changes between two commands, or differs between the machines."""

import asyncio
import math
import shutil
from pathlib import Path

import pytest

from pyetcd.backup.archive.catalog import Catalog
from pyetcd.backup.archive.location import open_location
from pyetcd.backup.creating import SKIPPED_REVISIONS
from pyetcd.backup.newest import find_newest
from pyetcd.protocol.messages.rpc import DeleteRangeRequest
from scripts.sim.machine import Machine
from tests.pyetcd.backup.archive.branching import write
from tests.pyetcd.backup.archive.machines import (
    BackedUpSite,
    content_of,
    ctl,
)
from tests.support.virtual_time import virtual

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("virtual_backups")]


async def restore_and_start(site: BackedUpSite, machines: list[Machine], *source: object) -> None:
    for machine in machines:
        target = "--name", machine.name, "--data-dir", machine.directory
        assert ctl("snapshot", "restore", *source, site.initial_cluster, *target).status == 0
    await asyncio.sleep(2)
    await site.start(only=machines)


@pytest.mark.parametrize("is_file", [False, True])
@virtual
async def test_member_that_is_restored_late_joins_the_others(tmp_path: Path, is_file: bool) -> None:
    async with BackedUpSite(tmp_path, 3) as site:
        await site.start()
        await write(site, b"old")
        await asyncio.sleep(3)
        at_time = site.location, f"--at=@{math.floor(site.now)}"
        source = list(site.location.glob("*.db")) if is_file else at_time
        await asyncio.sleep(3)
        *early, late = site.machines
        for steps in (1, 2, 3):
            await site.lose_all_disks()
            await restore_and_start(site, early, *source)
            await write(site, b"new")
            await restore_and_start(site, [late], *source)
            await write(site, b"joined")
            await site.until(lambda: b"joined" in content_of(late.state))
            assert late.state.store.revision == site.leader.state.store.revision
            assert late.state.store.revision // SKIPPED_REVISIONS == steps


@virtual
async def test_retrieving_an_archived_ancestor_leaves_the_choice_unchanged(tmp_path: Path) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await site.start()
        await write(site, b"first")
        (oldest,) = site.location.glob("*.db")
        content = oldest.read_bytes()
        for key in (b"second", b"third"):
            earlier = list(site.location.glob("*.db"))
            await site.lose_all_disks()
            await restore_and_start(site, site.machines, site.location)
            await write(site, key)
            for file in earlier:
                file.write_bytes(b"unreadable")
        oldest.write_bytes(content)
        await site.lose_all_disks()
        await restore_and_start(site, site.machines, site.location)
        assert set(content_of(site.leader.state)) == {b"first", b"second", b"third"}


@virtual
async def test_members_compare_their_locations_by_the_cluster_that_is_restored(
    tmp_path: Path,
) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await site.start()
        await write(site, b"key")
        await site.lose_all_disks()
        catalog = Catalog(open_location(site.location))
        with_data = find_newest(catalog)
        await site.start("--if-backups-exist=ignore")
        await site.back_up()
        assert find_newest(catalog)[:3] == with_data[:3]


@virtual
async def test_idle_cluster_soon_saves_a_backup_to_show_that_a_copy_has_not_replaced_it(
    tmp_path: Path,
) -> None:
    async with BackedUpSite(tmp_path, 1) as site:
        await site.start()
        await write(site, b"production")
        for _ in range(2):
            site.move()
            await site.lose_all_disks()
            await restore_and_start(site, site.machines, min(site.location.glob("*.db")))
            await write(site, b"trial")
            await site.lose_all_disks()
            site.move()
            saved = len(list(site.location.glob("*.db")))
            await asyncio.sleep(130)
            assert "several clusters" in ctl("snapshot", "status", site.location).err
            assert len(list(site.location.glob("*.db"))) == saved + 1


@virtual
async def test_status_passes_after_a_protected_backup_is_deleted(tmp_path: Path) -> None:
    limits = "--max-backups=1", "--max-daily-backups=0", "--max-weekly-backups=0"
    async with BackedUpSite(tmp_path, 1, *limits) as site:

        async def pass_hours(count: int) -> None:
            for _ in range(count):
                await write(site, b"a")
                await site.back_up()
                site.step_clocks(3600)
                await site.back_up()
                await asyncio.sleep(1)

        await site.start()
        for key in b"abcdefgh":
            await write(site, bytes([key]))
        await pass_hours(1)
        for first in (b"d", b"b"):
            await site.propose(DeleteRangeRequest(first, b"z"))
            await pass_hours(3)
        _, protected, _ = sorted(site.location.glob("*.db"))
        protected.unlink()
        shutil.rmtree(site.location / "changes" / protected.stem)
        await pass_hours(1)
        status = ctl("snapshot", "status", site.location)
        assert status.status == 0, status.err
