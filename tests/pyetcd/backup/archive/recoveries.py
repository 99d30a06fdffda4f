"""One recovery after another, with the default backup intervals; see `life.py`.

The seed determines whether the members share a backup directory, what is wrong with their clocks,
and how often the operator asks for the clock's floor. A branch may be lost within a second, before
any of its members has saved a backup.
"""

import asyncio
import logging
import math
import shutil
import tempfile
from collections.abc import Awaitable, Callable
from functools import partial
from logging.handlers import BufferingHandler
from pathlib import Path
from random import Random
from typing import NamedTuple

from pyetcd.backup.reading import read
from scripts.sim.machine import Machine
from tests.pyetcd.backup.archive.clients import Branch, Clients, keys_of, keys_on
from tests.pyetcd.backup.archive.locations import (
    Location,
    branches_in,
    is_evidently_later,
    newest_file,
)
from tests.pyetcd.backup.archive.machines import HOUR, IN_2026, YEAR, BackedUpSite
from tests.pyetcd.backup.archive.procedures import Manual

# How long a location may take to get a branch's first backup, or a change
BACKUP_SECONDS = 8
SKEW_SECONDS = 2
# For each kind of life, the errors that the clocks can have when the machines come back
CLOCK_ERRORS = {
    "correct": [],
    "skewed": [],
    "behind": [-20, -HOUR, -10 * YEAR],
    "ahead": [HOUR, 200 * YEAR],
}

# For each kind of life, the share of recoveries in which the operator asks for the clock's floor.
# Asking now and then resembles a cluster that has jumped under release 1.4.
CLOCK_REQUESTS = [0, 0.15, 1, 0, 0.15]


class Moment(NamedTuple):
    """A state to which the operator can return."""

    branch: Branch
    keys: list[str]
    second: int = 0


class Recoveries:
    def __init__(
        self, site: BackedUpSite, seed: int, violations: list[str], manual: type[Manual]
    ) -> None:
        self.site = site
        self.rng = Random(seed)
        self.violations = violations
        self.clients = Clients(site, self.fail)
        self._manual = manual
        self._event = "the first start"
        self._reported: set[tuple[Branch, str]] = set()
        self._clocks = list(CLOCK_ERRORS)[seed % len(CLOCK_ERRORS)]
        self._errors = dict.fromkeys(site.machines, 0.0)
        self._clock_requests = CLOCK_REQUESTS[seed % len(CLOCK_REQUESTS)]
        # Whether the operator asks for the clock's floor in the current recovery
        self._asks_for_clock = False
        is_shared = seed % 3 == 0
        self._locations = [
            Location(site.location / name) for name in "abc"[: 1 if is_shared else 3]
        ]
        self._location_of = dict(zip(site.machines, self._locations * 3, strict=False))
        # The steps that remain until the current branch has all its members
        self._unfinished: list[Callable[[], Awaitable[None]]] = []
        # What the operator has put aside
        self._file: tuple[Path, Branch]
        self._outdated: Location
        self._old_disk: tuple[Machine, Path, Moment]

    @property
    def branch(self) -> Branch:
        return self.clients.branch

    def fail(self, text: str) -> None:
        """Report a violation, once for each branch."""
        if (self.branch, text) not in self._reported:
            self._reported.add((self.branch, text))
            self.violations.append(f"{self.branch}, {self._event}: {text}")

    async def run(self, rounds: int) -> None:
        for location in self._locations:
            location.path.mkdir()
        for machine in self.site.machines if self._clocks == "skewed" else ():
            machine.wall_offset += self.rng.uniform(-SKEW_SECONDS, SKEW_SECONDS)
        await self._start(self.site.machines)
        await self._put_copies_aside()
        for event in self.rng.sample(EVENTS * rounds, len(EVENTS) * rounds):
            self._event = event.__name__
            await event(self)
            if self.rng.random() < 0.15:
                await self._put_copies_aside()
        self._event = "the last restore"
        await self.restore_by_the_manual()

    # -------------------------------------------------------------------------------------- events

    async def restore_by_the_manual(self) -> None:
        await self._lose_all_disks()
        await self._restore(self._locations)

    async def undo_an_accident_and_lose_all_disks(self) -> None:
        moment = await self._accident()
        await self._lose_all_disks()
        await self._restore(self._locations, moment)
        await self.restore_by_the_manual()

    async def repeat_a_restore_from_one_location(self) -> None:
        moment = await self._accident()
        follower = next(machine for machine in self.site.machines if machine != self.site.leader)
        for _ in range(2):
            await self._lose_all_disks()
            await self._restore([self._location_of[follower]], moment)

    async def restore_an_outdated_location(self) -> None:
        await self._lose_all_disks()
        await self._restore([self._outdated])

    async def restore_a_file_twice(self) -> None:
        file, branch = self._file
        for _ in range(2):
            await self._lose_all_disks()
            manual = self._manual(self.site, [file], *self._bump("--bump-revision"))
            outcome = manual.restore_first(self.site.machines[0])
            assert outcome.status == 0, outcome.err
            await self._finish_restore(manual, [branch])

    async def lose_a_cluster_during_its_first_start(self) -> None:
        await self._lose_all_disks()
        manual = self._restore_first(self._locations)
        for machine in self.site.machines[1:]:
            manual.restore_other(machine)
        self._expect_restored_branch(branches_in(self._locations), self.site.machines)
        await self._start_briefly(self.site.machines)
        await self.restore_by_the_manual()

    async def restore_automatically(self) -> None:
        await self._lose_all_disks()
        if not self._is_choice_evident(self._locations):
            await self._restore(self._locations)
            return
        evidence = branches_in(self._locations)
        self.clients.begin_branch(evidence, self.site.machines, asks_for_clock=False)
        await self._start(self.site.machines, "--if-backups-exist=restore")
        self.branch.keys = keys_on(self.site.leader)
        self._check_newest(self.branch.keys, self._locations)
        await self._serve()

    async def force_a_lagging_survivor(self) -> None:
        await self._complete_cluster()
        survivor = self.rng.choice(self.site.machines)
        disk = await self._save_disk(survivor)
        await self._write(self.rng.choice([1, 5]))
        if self.rng.random() < 0.7:
            await self._wait_for_backups()
        await self._force(*disk)

    async def force_an_old_disk(self) -> None:
        await self._force(*self._old_disk)

    async def force_a_survivor_that_lacks_nothing(self) -> None:
        await self._complete_cluster()
        await self._wait_for_backups()
        if await self._force(*await self._save_disk(self.rng.choice(self.site.machines))):
            self.fail("the survivor wrongly says that it is behind its backups")

    # ---------------------------------------------------------------------------------- recoveries

    async def _restore(self, locations: list[Location], moment: Moment | None = None) -> None:
        await self._finish_restore(self._restore_first(locations, moment), branches_in(locations))

    def _restore_first(self, locations: list[Location], moment: Moment | None = None) -> Manual:
        """Restore the given moment, or else the newest state, on the first machine."""
        first, paths = self.site.machines[0], [location.path for location in locations]
        # Once a clock has been far off, times no longer identify a state.
        moment = None if CLOCK_ERRORS[self._clocks] else moment
        flags = [f"--at=@{moment.second}"] if moment else []
        flags += self._bump("--bump-revision")
        manual = self._manual(self.site, paths, *flags)
        outcome = manual.restore_first(first)
        if "choose one with" in outcome.err:
            if self._is_choice_evident(locations):
                self.fail(f"the restore does not choose the current branch: {outcome.err}")
            wanted = moment.branch if moment else branches_in(locations)[-1]
            manual = self._manual(
                self.site, paths, *flags, "--from", newest_file(wanted, locations)
            )
            outcome = manual.restore_first(first)
        assert outcome.status == 0, outcome.err
        keys = keys_of(*read(first.directory)[1:])
        if moment is None:
            self._check_newest(keys, locations)
        elif keys != moment.keys:
            self.fail(f"--at restores other data: {outcome.out}{outcome.err}")
        return manual

    async def _finish_restore(self, manual: Manual, evidence: list[Branch]) -> None:
        """Restore the other members and start the cluster. One member may be late for either."""
        others = self.site.machines[1:]
        late = self.rng.choice([*others, None, None])
        unrestored = late if self.rng.random() < 0.5 else None

        async def start_late(machine: Machine) -> None:
            if machine is unrestored:
                manual.restore_other(machine)
            await self._start([machine])

        for machine in others:
            if machine is not unrestored:
                manual.restore_other(machine)
        starting = [machine for machine in self.site.machines if machine is not late]
        self._expect_restored_branch(evidence, starting)
        self._unfinished = [partial(start_late, late)] if late else []
        await self._start_branch(starting)
        await self._serve()

    def _expect_restored_branch(self, evidence: list[Branch], starting: list[Machine]) -> None:
        saved = branches_in([self._location_of[machine] for machine in starting])
        self.clients.begin_branch(
            [*evidence, *saved], starting, asks_for_clock=self._asks_for_clock
        )
        self.branch.keys = keys_of(*read(self.site.machines[0].directory)[1:])

    async def _force(self, survivor: Machine, disk: Path, moment: Moment) -> bool:
        """Force a new cluster from a copy of a disk. Return whether it says that it is behind."""
        await self._lose_all_disks()
        shutil.copytree(disk, survivor.directory, symlinks=True)
        location = self._location_of[survivor]
        saved = branches_in([location])
        missing = set(location.certain_keys(saved[-1])) - set(moment.keys)
        # A member that has only just joined may have no backup of its own branch. An earlier branch
        # can hold writes that it lacks, but these were given up on purpose.
        is_abandoned = saved[-1].number < moment.branch.number
        is_behind = missing and not is_abandoned and self._is_choice_evident([location])
        self.clients.begin_branch(
            [moment.branch, *saved], [survivor], asks_for_clock=self._asks_for_clock
        )
        self.branch.keys = list(moment.keys)
        log, handler = logging.getLogger("pyetcd"), BufferingHandler(capacity=10**6)
        log.addHandler(handler)
        try:
            bump = self._bump("--force-new-cluster-bump-revision")
            await self._start_branch([survivor], "--force-new-cluster", *bump)
        finally:
            log.removeHandler(handler)
        says_so = any("behind its own backups" in record.getMessage() for record in handler.buffer)
        if is_behind and not says_so:
            self.fail(f"the survivor from {moment.branch} does not say that its backups are ahead")
        others = [machine for machine in self.site.machines if machine is not survivor]
        self._unfinished = [partial(self._add_member, machine) for machine in others]
        await self._serve()
        return says_so

    async def _start_branch(self, machines: list[Machine], *flags: str) -> None:
        """Start a branch for the first time, and perhaps crash around its first election."""
        if self.rng.random() < 0.4:
            await self._start_briefly(machines, *flags)
            for machine in self.rng.sample(machines, self.rng.randint(1, len(machines))):
                # Not silently: a machine that is back at once resets its old connections.
                await machine.kill()
        await self._start(machines, *flags)
        assert keys_on(self.site.leader) == self.branch.keys, "the cluster has other data"

    async def _add_member(self, machine: Machine) -> None:
        await asyncio.sleep(6)  # A leader refuses until all members have been up for a while.
        added = asyncio.get_running_loop().create_future()
        self.site.leader.server.member_changes.add((machine.url,), added.set_result)
        assert await added is None, added
        await self._start([machine])

    # --------------------------------------------------------------------------------------- steps

    def _bump(self, flag: str) -> list[str]:
        return [f"{flag}=clock"] if self._asks_for_clock else []

    def _launch(self, machines: list[Machine], *flags: str) -> None:
        for machine in machines:
            machine.flags = [f"--backup-dir={self._location_of[machine].path}", *flags]
            machine.start()

    async def _start(self, machines: list[Machine], *flags: str) -> None:
        def is_serving() -> bool:
            self.clients.read()
            return bool(self.site.leader) and all(machine.is_voter for machine in machines)

        self._launch(machines, *flags)
        await self.site.until(is_serving)

    async def _start_briefly(self, machines: list[Machine], *flags: str) -> None:
        """Start the members, and return shortly after their first election."""
        self._launch(machines, *flags)
        await self.site.until(
            lambda: any(machine.server and machine.server.is_leader for machine in machines), 0.01
        )
        await asyncio.sleep(self.rng.random() * self.rng.choice([0.03, 0.1, 2.5]))
        self.clients.read()

    async def _serve(self) -> None:
        """Serve clients for a moment, for a few seconds, or until the backups are complete."""
        await self._write(self.rng.randint(1, 3))
        if self.rng.random() < 0.4:
            await self._complete_cluster()
        duration = self.rng.choice([0, 0, 1, 3, BACKUP_SECONDS])
        await asyncio.sleep(duration)
        if duration == BACKUP_SECONDS:
            self._expect_backups()
        await self._write(self.rng.randint(0, 2))

    async def _write(self, count: int) -> None:
        for _ in range(count):
            await self.clients.write()

    async def _complete_cluster(self) -> None:
        while self._unfinished:
            await self._unfinished.pop()()

    async def _accident(self) -> Moment:
        """Write many keys by mistake, and return the last good moment."""
        await self._complete_cluster()
        await self._wait_for_backups()
        await asyncio.sleep(2 * SKEW_SECONDS + 1)
        moment = Moment(self.branch, list(self.branch.keys), math.floor(self.site.now))
        await asyncio.sleep(2 * SKEW_SECONDS + 1)
        await self._write(15)
        await self._wait_for_backups()
        return moment

    async def _wait_for_backups(self) -> None:
        await asyncio.sleep(BACKUP_SECONDS)
        for _ in range(30):
            if self._expect_backups():
                break
            await asyncio.sleep(BACKUP_SECONDS)

    def _expect_backups(self) -> bool:
        """Expect all writes in every running member's location. Return False if one has none."""
        self._list_files()
        running = [self._location_of[machine] for machine in self.site.machines if machine.is_voter]
        for location in running:
            if location.holds(self.branch):
                location.complete[self.branch] = len(self.branch.keys)
            else:
                self.fail(f"a location has no backup of the branch after {BACKUP_SECONDS} seconds")
        return all(location.holds(self.branch) for location in running)

    def _list_files(self) -> None:
        for location in self._locations:
            location.list_files(self.branch)

    async def _put_copies_aside(self) -> None:
        """Let an hour pass, and copy a full backup, a location and a disk."""
        await self._complete_cluster()
        await self._write(1)
        self.site.step_clocks(HOUR)
        await self._wait_for_backups()
        machine = self.rng.choice(self.site.machines)
        location = self._location_of[machine]
        directory = self._new_folder()
        self._outdated = location.copy(directory / "outdated")
        file = location.path / newest_file(self.branch, [location])
        self._file = shutil.copy(file, directory / "monday.snapshot"), self.branch
        self._old_disk = await self._save_disk(machine)
        await self._start([machine])
        await self._write(1)

    async def _save_disk(self, machine: Machine) -> tuple[Machine, Path, Moment]:
        await self.site.until(lambda: keys_on(machine) == self.branch.keys)
        await asyncio.sleep(0.1)
        await machine.kill()
        disk = shutil.copytree(machine.directory, self._new_folder() / "disk", symlinks=True)
        return machine, disk, Moment(self.branch, list(self.branch.keys))

    def _new_folder(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self.site.location.parent))

    async def _lose_all_disks(self) -> None:
        """Lose the cluster. The machines may come back with other clocks."""
        self.clients.read()
        await self.site.lose_all_disks()
        self._unfinished = []
        self._asks_for_clock = self.rng.random() < self._clock_requests
        self._list_files()
        await asyncio.sleep(self.rng.choice([0.1, 2]))
        errors = CLOCK_ERRORS[self._clocks]
        error = self.rng.choice(errors) if errors and self.rng.random() < 0.3 else 0
        affected = self.rng.sample(self.site.machines, self.rng.choice([1, 3, 3]))
        for machine in self.site.machines:
            new = error if machine in affected else 0
            machine.wall_offset += new - self._errors[machine]
            self._errors[machine] = new

    # -------------------------------------------------------------------------------------- checks

    def _is_choice_evident(self, locations: list[Location]) -> bool:
        *earlier, newest = branches_in(locations)
        return all(is_evidently_later(newest, branch, locations) for branch in earlier)

    def _check_newest(self, keys: list[str], locations: list[Location]) -> None:
        """Expect the newest branch in the locations, with all writes that had time to arrive."""

        def is_state_of(branch: Branch) -> bool:
            least = max(len(location.certain_keys(branch)) for location in locations)
            return len(keys) >= least and keys == branch.keys[: len(keys)]

        *earlier, newest = branches_in(locations)
        # Only a location that holds both branches can contradict a wrong clock.
        excused = [
            branch
            for branch in earlier
            if not is_evidently_later(newest, branch, locations)
            and not any(place.holds(branch) and place.holds(newest) for place in locations)
        ]
        if any(map(is_state_of, [newest, *excused])):
            return
        if keys != newest.keys[: len(keys)] and (found := [*filter(is_state_of, earlier)]):
            self.fail(f"the restore returns the abandoned {found[-1]} instead of {newest}")
        else:
            self.fail(f"the restore lacks writes of {newest} that had time to be backed up")


EVENTS: list[Callable[[Recoveries], Awaitable[None]]] = [
    Recoveries.restore_by_the_manual,
    Recoveries.undo_an_accident_and_lose_all_disks,
    Recoveries.repeat_a_restore_from_one_location,
    Recoveries.restore_an_outdated_location,
    Recoveries.restore_a_file_twice,
    Recoveries.lose_a_cluster_during_its_first_start,
    Recoveries.restore_automatically,
    Recoveries.force_a_lagging_survivor,
    Recoveries.force_an_old_disk,
    Recoveries.force_a_survivor_that_lacks_nothing,
]


async def live_through_recoveries(
    root: Path, seed: int, rounds: int, violations: list[str], manual: type[Manual] = Manual
) -> None:
    """Let each event happen `rounds` times, and append what goes wrong to `violations`."""
    async with BackedUpSite(root, 3, seed=seed) as site:
        site.step_clocks(IN_2026 - site.now)
        life = Recoveries(site, seed, violations, manual)
        try:
            await life.run(rounds)
        except AssertionError as error:
            life.fail(f"life cannot go on: {error}")
