"""Slow storage, lost files, merged copies and repeated disasters; see `life.py`.

A restore must deliver every write that the metric has promised, unless its only copy was destroyed,
and never an abandoned branch. The seed determines whether the members share a location, how many
backups they keep, and whether the operator copies all locations into one directory.
"""

import asyncio
import shutil
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

from pyetcd.backup.archive import shipper
from pyetcd.backup.archive.choice.best_copy import list_locations, read_best
from pyetcd.backup.archive.directory import Directory
from pyetcd.backup.archive.replay import Goal
from pyetcd.backup.archive.worker import ThreadWorker
from pyetcd.backup.errors import BackupError
from pyetcd.backup.reading import read
from pyetcd.config.backups import BackupConfig
from pyetcd.protocol.messages.rpc import PutRequest
from scripts.sim.machine import Machine
from tests.pyetcd.backup.archive.machines import IN_2026, BackedUpSite, content_of
from tests.pyetcd.backup.archive.procedures import Manual

CHECK_SECONDS, INTERVAL_SECONDS = 2, 12
METRIC = "pyetcd_backup_changes_last_success_timestamp_seconds"
# Restores the locations with another release, and returns the keys, or None if that fails.
Restore = Callable[[list[Path]], list[bytes] | None]


class Promises:
    def __init__(
        self, site: BackedUpSite, seed: int, violations: list[str], witness: Restore | None
    ) -> None:
        self.site, self.rng, self.violations = site, Random(seed), violations
        self._witness = witness
        self.is_bucket = seed % 4 == 0
        self._max_backups = self.rng.choice([1, 1, 2, 24])
        names = "aaa" if seed % 2 == 0 else "abc"
        self._location_of = {
            machine: site.location / name
            for machine, name in zip(site.machines, names, strict=True)
        }
        self._locations = sorted(set(self._location_of.values()))
        self._is_merged = self.rng.random() < 0.5
        self._event = "the first start"
        self._delays: dict[ThreadWorker, float] = {}
        self._written = 0
        # The keys of the current branch, each with the time at which it was acknowledged
        self._keys: dict[bytes, float] = {}
        # For each location, the latest promise about this branch, and when it last lost a file
        self._promised: dict[Path, float] = {}
        self._lost_at: dict[Path, float] = {}
        # When each member last caught up from a snapshot, and so skipped entries of this branch
        self._skipped_at: dict[Machine, float] = {}

    async def run_job(self, worker: ThreadWorker, job: Callable[[], Any]) -> Any:
        seconds = self._delays.setdefault(worker, self.rng.choice([0.01, 0.01, 0.1, 0.4]))
        await asyncio.sleep(seconds)
        result = job()
        await asyncio.sleep(seconds)
        return result

    async def run(self, rounds: int) -> None:
        await self._start(self.site.machines)
        events = [
            self.lose_a_file,
            self.lose_the_leader,
            self.lose_all_machines,
            self.force,
        ] * rounds
        for event in [*self.rng.sample(events, len(events)), self.lose_all_machines]:
            await self._serve(self.rng.uniform(1, 8))
            self._check_damaged_copies()
            self._event = event.__name__
            await event()

    # -------------------------------------------------------------------------------------- events

    async def lose_a_file(self) -> None:
        location, count = self.rng.choice(self._locations), self.rng.choice([2, 3])
        # Wait until the loss can leave a gap after the newest full backup.
        while (
            len(
                recent := sorted(
                    max(location.glob("changes/*"), default=location).glob("*.changes")
                )
            )
            < count
        ):
            await self._serve(0.1)
        self.rng.choice([recent[-count], recent[-count], max(location.glob("*.db"))]).unlink()
        self._lost_at[location] = self.site.now
        self._promised.pop(location, None)
        while location not in self._promised:
            await self._serve(0.1)
        self._check([location], [location])

    async def lose_the_leader(self) -> None:
        await self.site.until(lambda: self.site.leader)
        leader = self.site.leader
        last_index = leader.server.node.core.log.last_index
        await leader.kill()
        await self._serve(5)
        await self._start([leader])
        if leader.server.node.core.log.base.index > last_index:
            self._skipped_at[leader] = self.site.now

    async def lose_all_machines(self) -> None:
        copies = await self._disaster(self.site.machines)
        manual, (first, *others) = Manual(self.site, copies), self.site.machines
        outcome = manual.restore_first(first)
        assert outcome.status == 0 or "stopped before this gap" in outcome.err, outcome.err
        keys = sorted(content_of(read(first.directory)[2]))
        self._compare(keys, self._locations, "the restore")
        for machine in others:
            manual.restore_other(machine)
        self._begin_branch(keys)
        await self._start(self.site.machines)

    async def force(self) -> None:
        survivor, *others = self.rng.sample(self.site.machines, 3)
        await self.site.until(lambda: len(content_of(survivor.state)) == len(self._keys))
        await asyncio.sleep(0.1)
        await survivor.kill()
        keys = list(self._keys)
        await self._serve(2)
        for _ in range(self.rng.choice([0, 150, 150])):
            await self._write()
        await self._serve(INTERVAL_SECONDS + 3)
        await self._disaster(others)
        self._begin_branch(keys)
        await self._start([survivor], "--force-new-cluster")
        for machine in others:
            await self._serve(6)  # A leader refuses until all members have been up for a while.
            added = asyncio.get_running_loop().create_future()
            self.site.leader.server.member_changes.add((machine.url,), added.set_result)
            assert await added is None, added
            await self._start([machine])
        await self._serve(4)
        self._copy()

    # --------------------------------------------------------------------------------------- steps

    async def _start(self, machines: list[Machine], *flags: str) -> None:
        for machine in machines:
            self._location_of[machine].mkdir(exist_ok=True)
            machine.flags = [
                f"--backup-dir={self._location_of[machine]}",
                f"--max-backups={self._max_backups}",
                *(f"--backup-interval={INTERVAL_SECONDS}s", "--backup-changes-interval=1s", *flags),
            ]
            machine.start()
        await self.site.until(lambda: all(machine.is_voter for machine in machines))

    async def _serve(self, seconds: float) -> None:
        """Write for this long, and until there is a promise. Check it again and again."""
        self._delays.clear()
        began = self.site.now
        while self.site.now < began + seconds or not self._promised:
            assert self.site.now < began + 120, "no member promises anything"
            await self._write()
            await asyncio.sleep(self.rng.uniform(0.05, 0.8))
            self._read_metrics()
            if self.rng.random() < 0.3 and self._promised:
                location = self.rng.choice(sorted(self._promised))
                self._check([location], [location])

    async def _write(self) -> None:
        self._written += 1
        await self.site.propose(PutRequest(key := b"key%05d" % self._written))
        self._keys[key] = self.site.now

    def _copy(self, witness: Restore | None = None) -> list[Path]:
        """Update the operator's copies, check them, and return them."""
        copies = self.site.location.with_name("copies")
        for location in self._locations:
            name = "all" if self._is_merged else location.name
            shutil.copytree(location, copies / name, dirs_exist_ok=True)
        self._check(paths := sorted(copies.iterdir()), self._locations, witness)
        return paths

    def _read_metrics(self) -> None:
        # Members notice a lost file only at their next check, which followers of a bucket delay.
        notice_seconds = CHECK_SECONDS * (5 if self.is_bucket else 1)
        for machine, location in self._location_of.items():
            metrics = machine.member._parts.backups.metrics() if machine.is_voter else ()
            for promise in (metric.rows[0][1] for metric in metrics if metric.name == METRIC):
                if promise > self._lost_at.get(location, 0) + notice_seconds:
                    self._promised[location] = max(promise, self._promised.get(location, 0))

    async def _disaster(self, lost: list[Machine]) -> list[Path]:
        """Lose the machines, perhaps with their locations. Return the operator's copies."""
        self._read_metrics()
        for machine in lost:
            await machine.wipe()
        self._check(self._locations, self._locations, self._witness)
        copies = self._copy(self._witness)
        kept = {self._location_of[machine] for machine in self.site.machines if machine not in lost}
        if self.rng.random() < 0.7:
            for location in set(self._locations) - kept:
                shutil.rmtree(location)
                location.mkdir()
        await asyncio.sleep(2)
        return copies

    def _begin_branch(self, keys: list[bytes]) -> None:
        self._keys, self._promised, self._skipped_at = dict.fromkeys(keys, 0), {}, {}

    # -------------------------------------------------------------------------------------- checks

    def _check_damaged_copies(self) -> None:
        """Expect two copies of a location to complete each other."""
        location, root = self.rng.choice(sorted(self._promised)), self.site.location.parent
        copies = [shutil.copytree(location, root / name) for name in ("left", "right")]
        for file in sorted(location.glob("changes/*/*.changes")):
            spoiled = self.rng.choice(copies) / file.relative_to(location)
            self.rng.choice([spoiled.unlink, lambda path=spoiled: path.write_bytes(b"damaged")])()
        self._check(copies, [location])
        for copy in copies:
            shutil.rmtree(copy)

    def _check(
        self,
        paths: list[Path],
        origins: list[Path],
        witness: Restore | None = None,
    ) -> None:
        """Restore `paths`, which have the files of the locations `origins`."""
        names = " ".join(path.name for path in paths)
        try:
            restored = read_best(list_locations(map(Directory, paths)), Goal())
        except BackupError as error:
            self._fail(f"{names} cannot be restored: {error}")
            return
        self._compare(sorted(content_of(restored.data[2])), origins, names)
        if restored.problems and not self._may_have_gap(origins):
            self._fail(f"the restore of {names} fails: {restored.problems}")
        if witness and (keys := witness(paths)) is not None:
            self._compare(keys, origins, f"{names}, with the other release,")

    def _may_have_gap(self, origins: list[Path]) -> bool:
        """Return whether a file was lost, or all members that ship there have skipped entries.

        Such a member cannot promise anything new until it has saved a full backup.
        """
        return bool(self._lost_at) or all(
            self._skipped_at.get(machine, 0) > self._promised.get(location, 0)
            for machine, location in self._location_of.items()
            if location in origins
        )

    def _compare(self, keys: list[bytes], origins: list[Path], what: str) -> None:
        promise = max(self._promised.get(origin, 0) for origin in origins)
        if keys != list(self._keys)[: len(keys)]:
            self._fail(f"{what} returns an abandoned branch")
        elif lost := [key for key, time in self._keys.items() if time < promise][len(keys) :]:
            self._fail(f"{what} lacks {len(lost)} promised writes")

    def _fail(self, text: str) -> None:
        self.violations.append(f"after {self._event}: {text}")


async def live_through_promises(
    root: Path, seed: int, rounds: int, violations: list[str], witness: Restore | None = None
) -> None:
    """Let each event happen `rounds` times, and append what goes wrong to `violations`."""
    async with BackedUpSite(root, 3, seed=seed) as site:
        site.step_clocks(IN_2026 - site.now)
        life = Promises(site, seed, violations, witness)
        with ExitStack() as stack:
            for owner, name, value in (
                (ThreadWorker, "run", lambda worker, job: life.run_job(worker, job)),
                (BackupConfig, "is_object_store", life.is_bucket),
                (shipper, "_CHECK_SECONDS", CHECK_SECONDS),
            ):
                stack.enter_context(patch.object(owner, name, value))
            try:
                await life.run(rounds)
            except AssertionError as error:
                life._fail(f"life cannot go on: {error}")
