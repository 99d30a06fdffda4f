"""Backups of machines that have returned to an earlier state. `rollbacks.py` has random cases."""

import asyncio
import re
from functools import cache
from pathlib import Path

import pytest

from pyetcd.backup.archive.choice.best_copy import list_locations, read_best
from pyetcd.backup.archive.replay import Goal
from pyetcd.backup.errors import BackupError
from pyetcd.protocol.messages.rpc import PutRequest
from tests.pyetcd.backup.archive.branching import restored_keys, write
from tests.pyetcd.backup.archive.machines import HOUR, BackedUpSite, content_of
from tests.pyetcd.backup.archive.rollbacks import Rollback
from tests.pyetcd.backup.archive.simulated import BackedUpCluster, Storage, flip, restored_content
from tests.pyetcd.server.cluster import propose
from tests.support.virtual_time import virtual

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("virtual_backups")]

NEVER = 10**9


@cache
def resumed_from_memory(interval: int, changes: int, jump: int) -> dict[Storage, object]:
    """Return the backups and the content of two logs that diverge within one term."""
    options = {"interval": interval, "changes": changes}
    with BackedUpCluster(1, **options) as abandoned, BackedUpCluster(1, **options) as resumed:
        for cluster in (abandoned, resumed):  # The same seed leads to the same files.
            cluster.write(1)
            cluster.run(2)
        abandoned.write(8)
        resumed.run(0.13)
        for _ in range(3):
            propose(resumed.leader, PutRequest(b"resumed"))
        resumed.leader.clock.jump(jump * 10**9)
        for cluster in (abandoned, resumed):
            cluster.run(7)
        return {cluster.storage: cluster.content() for cluster in (abandoned, resumed)}


def choices(*locations: Storage) -> list[Goal]:
    with pytest.raises(BackupError, match="rolled back; choose one with") as refusal:
        read_best(list_locations(locations), Goal())
    offers = re.findall(r"--from ([^@ ]+)@?(\S*) \(", str(refusal.value))
    return [Goal(start=file, entry=entry) for file, entry in offers]


@pytest.mark.parametrize("is_merged", [False, True])
@pytest.mark.parametrize("is_damaged", [False, True])
@pytest.mark.parametrize(
    ("interval", "changes", "jump"), [(NEVER, 1, 0), (5, 1, -HOUR), (5, 0, -HOUR), (5, 0, HOUR)]
)
def test_operator_chooses_between_logs_that_diverge_without_an_election(
    interval: int, changes: int, jump: int, is_damaged: bool, is_merged: bool
) -> None:
    contents = resumed_from_memory(interval, changes, jump)
    old, new = (storage.copy(name) for storage, name in zip(contents, "ab", strict=True))
    if is_damaged:
        for file in [file for file in old.changes if file not in new.content][:1]:
            flip(old, file)
    if is_merged:
        new.content = old.content | new.content
    locations = [new] if is_merged else [old, new]
    if is_damaged and interval == NEVER:
        # Nothing shows the second log, but the longer one cannot be restored past the damage.
        assert read_best(list_locations(locations), Goal()).problems
        return
    results = [read_best(list_locations(locations), goal) for goal in choices(*locations)]
    complete = [restored_content(result) for result in results if not result.problems]
    abandoned, resumed = contents.values()
    assert len(results) == 2
    assert resumed in complete
    assert abandoned in complete or (is_damaged and len(complete) == 1)


def test_backup_that_both_logs_continue_selects_neither() -> None:
    old, new = resumed_from_memory(NEVER, 1, 0)
    listed, file = list_locations([old.copy("a"), new.copy("b")]), old.backups[0].name.file
    with pytest.raises(BackupError, match=f"choose one with --from {file}@"):
        read_best(listed, Goal(start=file))
    with pytest.raises(BackupError, match="ends at 1-2; omit @1-2"):
        read_best(listed, Goal(start=file, entry="1-2"))


def test_log_without_a_readable_full_backup_is_not_passed_over_silently() -> None:
    old, new = resumed_from_memory(5, 1, -HOUR)
    old, new = old.copy("a"), new.copy("b")
    for backup in new.backups:
        new.content[backup.name.file] = b"damaged"
    assert choices(old, new)


@virtual
async def test_every_member_backs_up_and_warns_within_seconds_of_a_rollback(tmp_path: Path) -> None:
    """Until then, a restore from its location alone would return the abandoned log."""
    async with BackedUpSite(tmp_path, 3) as site:
        locations = [site.location / machine.name for machine in site.machines]

        async def start() -> None:
            for machine, location in zip(site.machines, locations, strict=True):
                location.mkdir(exist_ok=True)
                machine.flags = [*site.flags, f"--backup-dir={location}"]
                machine.start()
            await site.until(lambda: site.leader and all(each.is_voter for each in site.machines))
            await asyncio.sleep(10)

        await start()
        await write(site, b"common")
        copies = [await machine.save_disk() for machine in site.machines]
        await start()
        assert [len([*location.glob("*.db")]) for location in locations] == [1, 1, 1]
        await write(site, b"abandoned")
        await asyncio.sleep(3)
        for machine, copy in zip(site.machines, copies, strict=True):
            await machine.mount(copy)
        await start()
        assert site.metric("restore_ambiguous")
        for location in locations:
            assert "choose one with" in restored_keys(location)


@virtual
async def test_member_warns_of_the_abandoned_log_until_it_is_pruned(tmp_path: Path) -> None:
    """Only change files show the rollback, and retention must not delete them."""
    async with BackedUpSite(tmp_path, 1, "--max-backups=1") as site:
        await site.start()
        await write(site, b"common")
        (first,) = site.location.glob("*.db")
        copy = await site.machines[0].save_disk()
        await site.start()
        await write(site, b"abandoned")
        assert not site.metric("restore_ambiguous")
        await site.machines[0].mount(copy)
        await site.start()
        await asyncio.sleep(0.3)  # Virtual time would give both writes the same nanosecond.
        await write(site, b"new")
        await site.until(lambda: site.metric("restore_ambiguous"))
        assert "choose one with" in restored_keys(site.location)
        assert restored_keys(site.location, "--from", first) == {b"common", b"abandoned"}
        site.step_clocks(HOUR)
        await site.back_up()
        assert site.ctl("snapshot", "prune", site.location, "--branch", first, "--yes").status == 0
        await site.until(lambda: not site.metric("restore_ambiguous"))
        assert restored_keys(site.location) == {b"common", b"new"}


async def rolled_back(root: Path) -> Rollback:
    """Return a running cluster with separate locations, whose third member has another history."""
    rollback = Rollback(root, 0, [])
    rollback.is_shared, site = False, rollback.site
    await rollback.start(site.machines)
    await rollback.write("common")
    disks = {machine: await machine.save_disk() for machine in site.machines[:2]}
    places = list(map(rollback.location, disks))
    copies = [place.copy(place.with_suffix(".old")) for place in places]
    await rollback.start(site.machines)
    await rollback.write("abandoned")
    for machine in site.machines:
        await machine.kill()
    for place, copy in zip(places, copies, strict=True):
        place.rename(place.with_suffix(".lost"))
        copy.rename(place)
    for machine, disk in disks.items():
        await machine.mount(disk)
    await rollback.start(site.machines[:2])
    await rollback.write("new")
    return rollback


@virtual
async def test_members_without_data_do_not_choose_between_two_logs(tmp_path: Path) -> None:
    rollback = await rolled_back(tmp_path)
    async with rollback.site as site:
        await site.lose_all_disks()
        for machine in site.machines:
            machine.flags.append("--if-backups-exist=restore")
            machine.start()
        await site.until(lambda: "choose one with --from" in site.machines[0].status)


@pytest.mark.parametrize("keeps_running_cluster", [True, False])
@virtual
async def test_chosen_history_continues_as_a_branch_above_both(
    tmp_path: Path, keeps_running_cluster: bool
) -> None:
    rollback = await rolled_back(tmp_path)
    async with rollback.site as site:
        *running, third = site.machines
        third.start()
        await site.until(lambda: third.errors and site.leader.state.store.revision > 10**8)
        await third.kill()
        await asyncio.sleep(6)
        # Another leader does not skip revisions again.
        await (leader := site.leader).kill()
        await rollback.start([leader])
        await rollback.write("later")
        issued = site.leader.state.store.revision
        assert issued < 6 * 10**8
        if keeps_running_cluster:
            await third.wipe()
            await rollback.start([third])
        else:
            for machine in running:
                await machine.wipe()
            third.flags.append("--force-new-cluster")
            third.start()
            await site.until(lambda: third.is_voter)
        await rollback.write("chosen")
        await asyncio.sleep(60)
        keys = set(content_of(site.leader.state))
        assert site.leader.state.store.revision > issued
        assert any(key.startswith(b"abandoned") for key in keys) != keeps_running_cluster
        assert not site.metric("restore_ambiguous")
        assert rollback.restore(*map(rollback.location, site.machines))[0] == keys
