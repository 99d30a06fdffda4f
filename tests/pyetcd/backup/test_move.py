"""A planned move proves that it has the old cluster's last write, refuses, or warns."""

import asyncio
import errno
import re
import shutil
import subprocess
from contextlib import nullcontext
from importlib.resources import files
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from pyetcd.backup import move
from pyetcd.backup.archive import directory, schedule
from pyetcd.backup.archive.directory import Directory
from pyetcd.backup.archive.full_backup import capture_backup
from pyetcd.backup.forecast import UNCHECKED_MOVE
from pyetcd.backup.reading import read
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.v3.machine.commands import Compact
from scripts.sim.machine import Machine
from tests.pyetcd.backup.archive.machines import (
    BackedUpSite,
    Outcome,
    content_of,
    stop,
)
from tests.support.virtual_time import virtual

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("virtual_backups")]

UNPROVEN = "cannot prove that"
CAVEAT = "if it has run again since then"


class Site(BackedUpSite):
    def __init__(self, root: Path, size: int, *, is_shared: bool = True, seed: int = 0) -> None:
        super().__init__(root, size, seed=seed)
        self.target = root / "moved"
        self.locations = {
            machine: self.location / ("" if is_shared else machine.name)
            for machine in self.machines
        }
        self.keys: set[bytes] = set()
        # Whether the restore runs on the machine that has the members' data directories
        self.is_local = False

    @property
    def followers(self) -> list[Machine]:
        return [machine for machine in self.machines if machine is not self.leader]

    async def run(self, *flags: str) -> None:
        """Start all members, and back up one write."""
        for machine, location in self.locations.items():
            location.mkdir(exist_ok=True)
            machine.flags = [*self.flags, f"--backup-dir={location}", *flags]
            machine.start()
        await self.until(lambda: all(machine.is_voter for machine in self.machines))
        await self.write()
        await asyncio.sleep(6)

    async def write(self) -> None:
        self.keys.add(key := b"%d" % len(self.keys))
        await self.propose(PutRequest(key, b"value"))

    def try_move(self, *sources: object) -> Outcome:
        shutil.rmtree(self.target, ignore_errors=True)
        flags = "--bump-revision=0", "--data-dir", self.target
        elsewhere = patch.object(move, "read_directory", return_value=self.target / "missing")
        with nullcontext() if self.is_local else elsewhere:
            return self.ctl("snapshot", "restore", *sources or self.locations.values(), *flags)

    def assert_moves(self, *sources: object, warning: str = "") -> None:
        status, _, errors = self.try_move(*sources)
        assert status == 0, errors
        assert warning in errors
        assert (UNPROVEN in errors) == (UNCHECKED_MOVE in errors) == bool(warning), errors
        assert content_of(read(self.target)[2]).keys() == self.keys

    def assert_refuses(self, reason: str, *sources: object) -> None:
        status, _, errors = self.try_move(*sources)
        assert status == 1
        assert reason in errors
        assert "data directories" in errors
        assert not self.target.exists()


def full_disk() -> patch:
    return patch("shutil.disk_usage", return_value=shutil.disk_usage("/")._replace(free=0))


def sed(script: str, text: str) -> str:
    return subprocess.check_output(["sed", script], input=text, text=True)


def earlier_release() -> patch:
    def capture(*arguments: Any) -> object:
        *state, summary = arguments
        return capture_backup(*state, summary._replace(has_markers=False))

    return patch.multiple(schedule, save_marker=lambda *_: True, capture_backup=capture)


@pytest.mark.parametrize("is_shared", [True, False])
@pytest.mark.parametrize("order", ["together", "leader first", "leader last"])
@virtual
async def test_cleanly_stopped_cluster_is_moved(
    tmp_path: Path, order: str, is_shared: bool
) -> None:
    async with Site(tmp_path, 3, is_shared=is_shared) as site:
        await site.run()
        await site.write()
        machines = [site.leader, *site.followers][:: -1 if order == "leader last" else 1]
        if order == "together":
            await asyncio.gather(*map(stop, machines))
        else:
            for machine in machines:
                await stop(machine)
        site.assert_moves()


@virtual
async def test_lost_last_change_file_is_reported_after_a_clean_stop(tmp_path: Path) -> None:
    async with Site(tmp_path, 1) as site:
        await site.run()
        earlier = int(site.now) - 3
        await site.write()
        await asyncio.sleep(2)
        await site.write()
        await stop(*site.machines)
        intact = shutil.copytree(site.location, tmp_path / "intact")
        assert site.ctl("snapshot", "status", site.location).status == 0
        max(site.location.glob("changes/*/*")).unlink()
        for others in ([], [intact]):
            status = site.ctl("snapshot", "status", site.location, *others)
            assert (status.status, "are missing in" in status.err) == (1, True)
        for number, (arguments, expected) in enumerate(
            [([], 1), ([intact], 0), ([f"--at=@{earlier}"], 0)]
        ):
            target = "--data-dir", tmp_path / str(number)
            outcome = site.ctl("snapshot", "restore", site.location, *arguments, *target)
            assert (outcome.status, outcome.err.count("are missing")) == (expected, expected)
        await site.run()
        assert site.ctl("snapshot", "status", site.location).status == 0


@pytest.mark.parametrize("cause", ["full disk", "no quorum", "forced"])
@virtual
async def test_stop_does_not_promise_entries_that_the_branch_never_shipped(
    tmp_path: Path, cause: str
) -> None:
    async with Site(tmp_path, 3) as site:
        await site.run()
        leader, (first, second) = site.leader, site.followers
        await first.kill()
        with full_disk() if cause == "full disk" else nullcontext():
            for _ in range(20):
                await site.write()
            await second.kill()
            if cause == "no quorum":
                leader.server.propose(PutRequest(b"uncommitted"), lambda _: None)
            await stop(leader)
        if cause == "forced":
            await asyncio.sleep(2)
            await site.start("--force-new-cluster", only=[first])
            await site.back_up()
        assert any(site.location.glob("markers/*.stopped"))
        status = site.ctl("snapshot", "status", site.location)
        assert status.status == 0, status.err


@virtual
async def test_move_is_refused_until_the_changes_fit_on_the_disk(tmp_path: Path) -> None:
    async with Site(tmp_path, 1) as site:
        await site.run()
        with full_disk():
            await site.write()
            await stop(*site.machines)
        site.assert_refuses("m0 stopped at log entry")
        site.assert_moves(site.machines[0].directory)
        await site.run()
        await stop(*site.machines)
        site.assert_moves()


@virtual
async def test_move_is_refused_if_the_cluster_never_saved_a_backup(tmp_path: Path) -> None:
    async with Site(tmp_path, 1) as site:
        with full_disk():
            await site.run()
            await stop(*site.machines)
        site.assert_refuses("no backups")
        assert not any(site.location.iterdir())
        await site.run()
        await stop(*site.machines)
        await site.lose_all_disks()
        assert site.restore("--bump-revision=0")[0].status == 0
        with full_disk():
            await site.run()
            await stop(*site.machines)
        site.assert_refuses("ran later, but saved no backup")


@virtual
async def test_member_that_stopped_early_proves_nothing(tmp_path: Path) -> None:
    async with Site(tmp_path, 3, is_shared=False) as site:
        await site.run()
        leader, (early, late) = site.leader, site.followers
        await stop(early)
        await site.write()
        await asyncio.sleep(1)
        site.assert_refuses("is still running")
        assert "still running" in site.try_move(leader.directory).err
        site.assert_refuses(f"{leader.directory} is still", early.directory, leader.directory)
        await stop(late)
        await stop(leader)
        site.assert_refuses("has not recorded its last stop", site.locations[early])
        site.assert_refuses("has not recorded", site.locations[early], site.locations[late])
        site.assert_moves()
        assert "Warning: cannot prove" in site.try_move(early.directory).err
        site.assert_moves(early.directory, late.directory)
        twin = shutil.copytree(early.directory, tmp_path / "twin")
        site.assert_refuses(f"{twin} belongs to the same member", early.directory, twin)
        shutil.rmtree(twin / "member" / "wal")
        site.assert_refuses(f"{twin} is not an intact", early.directory, twin)


@pytest.mark.parametrize("killed", [1, 2])
@virtual
async def test_a_quorum_must_stop_cleanly(tmp_path: Path, killed: int) -> None:
    async with Site(tmp_path, 3) as site:
        await site.run()
        machines = [*site.followers, site.leader]
        for machine in machines[:killed]:
            await machine.kill()
        for machine in machines[killed:]:
            await stop(machine)
        if killed == 1:
            site.assert_moves()
        else:
            site.assert_refuses("could not record a clean stop")
        site.assert_moves(*(machine.directory for machine in machines))


@virtual
async def test_restart_revokes_the_record_of_a_stop_even_in_a_merged_copy(tmp_path: Path) -> None:
    async with Site(tmp_path, 1) as site:
        await site.run()
        await stop(*site.machines)
        copy = shutil.copytree(site.location, tmp_path / "copy")
        site.step_clocks(-1000)
        with full_disk():
            await site.run()
        await site.machines[0].kill()
        site.assert_refuses("could not record a clean stop")
        site.assert_refuses("could not record a clean stop", copy, site.location)
        shutil.copytree(site.location, copy, dirs_exist_ok=True)
        site.assert_refuses("could not record a clean stop", copy)
        await site.run()
        await stop(*site.machines)
        assert len([*site.location.glob("markers/*")]) == 1
        site.assert_moves(shutil.copytree(site.location, copy, dirs_exist_ok=True))


@virtual
async def test_restart_revokes_the_record_of_a_stop_even_if_no_file_can_be_created(
    tmp_path: Path,
) -> None:
    async with Site(tmp_path, 1) as site:
        await site.run()
        await stop(*site.machines)
        with patch.object(Directory, "upload", side_effect=OSError(errno.ENOSPC, "No space")):
            await site.run()
            await stop(*site.machines)
        site.assert_refuses("has not recorded its last stop")


@virtual
async def test_move_needs_the_last_write_unless_an_earlier_time_is_requested(
    tmp_path: Path,
) -> None:
    async with Site(tmp_path, 1) as site:
        await site.run()
        earlier = int(site.now) - 2
        await site.write()
        await stop(*site.machines)
        status, _, errors = site.try_move(site.location, f"--at=@{earlier}")
        assert (status, "the backups extend beyond this state" in errors) == (0, True), errors
        assert content_of(read(site.target)[2]).keys() < site.keys
        await site.run("--backup-changes-interval=0")
        await stop(*site.machines)
        site.assert_refuses("the restore ends at")


@pytest.mark.parametrize("was_upgraded", [False, True])
@virtual
async def test_backups_of_an_earlier_release_are_moved_with_a_warning(
    tmp_path: Path, was_upgraded: bool
) -> None:
    async with Site(tmp_path, 1) as site:
        if was_upgraded:
            await site.run()
            await stop(*site.machines)
        with earlier_release():
            await site.run()
            await stop(*site.machines)
        site.assert_moves(warning="an earlier release saved them")
        with full_disk():
            await site.run()
            await stop(*site.machines)
        site.assert_refuses("m0 stopped at log entry")


@virtual
async def test_stops_before_a_rollback_do_not_count_towards_the_quorum(tmp_path: Path) -> None:
    async with Site(tmp_path, 3) as site:
        await site.run()
        await asyncio.gather(*map(stop, site.machines))
        with earlier_release():
            await site.run()
        await stop(site.followers[0])
        site.assert_refuses("has not recorded its last stop")


@virtual
async def test_stop_of_one_member_before_its_rollback_does_not_count(tmp_path: Path) -> None:
    async with Site(tmp_path, 3) as site:
        await site.run()
        leader, (rolled_back, stopped) = site.leader, site.followers
        await stop(rolled_back)
        with earlier_release():
            rolled_back.start()
            await site.write()
            await asyncio.sleep(6)
        await stop(stopped)
        with full_disk():
            await site.write()
            await leader.kill()
            await rolled_back.kill()
        site.assert_refuses(f"{rolled_back.name} has not recorded its last stop")


@virtual
async def test_data_directories_reveal_a_run_that_left_no_trace_in_the_backups(
    tmp_path: Path,
) -> None:
    async with Site(tmp_path, 3) as site:
        site.is_local = True
        await site.run()
        await asyncio.gather(*map(stop, site.machines))
        directories = [machine.directory for machine in site.machines]
        with earlier_release(), full_disk():
            await site.run()
            site.assert_refuses(f"the member in {directories[0]} is still running")
            await asyncio.gather(*map(stop, site.machines))
        site.assert_refuses(f"{directories[0]} has log entry")
        site.assert_refuses(f"including {' '.join(map(str, directories))};")
        await site.run()
        await asyncio.gather(*map(stop, site.machines))
        site.assert_moves()


@virtual
async def test_caveat_remains_unless_the_directories_of_a_quorum_are_checked(
    tmp_path: Path,
) -> None:
    async with Site(tmp_path, 3) as site:
        site.is_local = True
        await site.run()
        await asyncio.gather(*map(stop, site.machines))
        first, second, third = (machine.directory for machine in site.machines)
        shutil.rmtree(first)
        assert "data directories confirm" in site.try_move().err
        shutil.rmtree(second)
        shutil.copytree(third, second)
        assert CAVEAT in site.try_move().err
        site.assert_moves()


@virtual
async def test_data_directories_vouch_for_members_that_were_rolled_back(tmp_path: Path) -> None:
    async with Site(tmp_path, 3) as site:
        site.is_local = True
        await site.run()
        await asyncio.gather(*map(stop, site.machines))
        with earlier_release():
            await site.run()
            await asyncio.gather(*map(stop, site.machines))
        site.assert_moves()


@virtual
async def test_stop_is_recorded_without_the_directory_if_no_byte_fits(tmp_path: Path) -> None:
    async with Site(tmp_path, 1) as site:
        site.is_local = True
        await site.run()
        with patch.object(directory._Upload, "write", side_effect=OSError(errno.ENOSPC, "Full")):
            await stop(*site.machines)
        assert CAVEAT in site.try_move().err


@virtual
async def test_several_data_directories_work_with_the_other_arguments(tmp_path: Path) -> None:
    async with Site(tmp_path, 3) as site:
        await site.run()
        behind, *others = [*site.followers, site.leader]
        await stop(behind)
        await site.write()
        await asyncio.gather(*map(stop, others))
        sources = behind.directory, others[0].directory
        cluster = "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2"
        status, output, errors = site.try_move(*sources, cluster, "--name=a")
        assert status == 0
        assert f"restoring {others[0].directory}," in output
        same_as = re.findall(r"--same-as (\S+)", errors)[0]
        assert site.try_move(*sources, cluster, "--name=b", "--same-as", same_as).status == 0
        assert "is a data directory" in site.try_move(*sources, "--at=1s ago").err
        assert "only data directories" in site.try_move(behind.directory, site.location).err


@virtual
async def test_apply_omits_the_doubts_about_a_directory_that_it_has_checked(tmp_path: Path) -> None:
    steps = files("pyetcd.deployment.apply").joinpath("steps.sh").read_text()
    (script,) = re.findall(r"is_complete.* sed -i '(.*)' notes", steps)
    async with Site(tmp_path, 3) as site:
        await site.run()
        await asyncio.gather(*map(stop, site.machines))
        doubtful = site.try_move(site.machines[0].directory).err
        proven = site.try_move(*(machine.directory for machine in site.machines)).err
    assert doubtful != proven
    assert sed(script, doubtful) == proven


@pytest.mark.parametrize("is_damaged", [False, True])
@virtual
async def test_history_that_was_not_loaded_is_not_taken_for_damage(
    tmp_path: Path, caplog, monkeypatch, is_damaged: bool
) -> None:
    monkeypatch.setattr("pyetcd.server.consistency_check.BLOCK_ENTRIES", 10)
    async with Site(tmp_path, 3) as site:
        await site.run("--snapshot-count=1000")
        for _ in range(5):
            await site.propose(PutRequest(b"key"))
        site.machines[0].server.snapshots.request()
        await site.write()
        await asyncio.sleep(3)
        # The first compaction is within the snapshot's history, and the second one beyond it.
        for revision in (3, 20):
            for _ in range(10):
                await site.write()
            await site.propose(Compact(revision))
        for _ in range(25):
            await site.write()
        await asyncio.gather(*map(stop, site.machines))
    if is_damaged:
        monkeypatch.setattr("pyetcd.v3.machine.state.V3State.outcome", lambda *_: (0, ""))
    assert move.read_log_end(site.machines[0].directory)
    assert ("differs from the majority's" in caplog.text) == is_damaged
