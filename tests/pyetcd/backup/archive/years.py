"""Years of ordinary use, faults and recoveries with one backup location; see `life.py`.

The quiet hours between two events are steps of the wall clock.
"""

import asyncio
import inspect
import math
import re
import shutil
import tempfile
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from pyetcd.backup.reading import read
from pyetcd.base.parsers.moment import parse_moment
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest
from tests.pyetcd.backup.archive.machines import (
    HOUR,
    IN_2026,
    BackedUpSite,
    Content,
    content_of,
)

DAY = 24 * HOUR
RECENT, DAILY, WEEKLY = 3, 2, 1
FLAGS = f"--max-backups={RECENT}", f"--max-daily-backups={DAILY}", f"--max-weekly-backups={WEEKLY}"
_BRANCH = re.compile(r"  full backups: (\S+) to .*\n.*\n((?:  restorable: .*\n)*)")
_PERIOD = re.compile(r"restorable: (.+) to ([^,\n]+)(?:, with (--from) (\S+))?")


@dataclass(eq=False)
class Branch:
    """The model of one cluster, from its start to its end."""

    # Each state, and the time from which it was current
    states: list[tuple[float, Content]]
    # The full backups that it has ever saved
    files: set[str] = field(default_factory=set)
    # The last good second before each mass deletion that has not been made up for
    guarded: list[int] = field(default_factory=list)

    def at(self, second: int) -> Content:
        return [content for since, content in self.states if since < second + 1][-1]


class Years:
    """The events, the model, and the checks."""

    def __init__(self, site: BackedUpSite, seed: int, violations: list[str]) -> None:
        self.site = site
        self.rng = Random(seed)
        self.branches = [Branch([(0, {})])]
        # What went wrong, as far as life could go on
        self.violations = violations
        self._event = ""
        self._writes = 0
        self._highest_revision = 0
        # Seconds that the clock has shown twice
        self._repeated: list[range] = []

    @property
    def branch(self) -> Branch:
        return self.branches[-1]

    @property
    def content(self) -> Content:
        return self.branch.states[-1][1]

    async def run(self, rounds: int) -> None:
        await self.site.start()
        await self.writes()
        for event in self.rng.sample(EVENTS * rounds, len(EVENTS) * rounds):
            self._event = event.__name__
            await event(self)
            await self._check()

    # -------------------------------------------------------------------------------- ordinary use

    async def writes(self) -> None:
        for _ in range(self.rng.randint(1, 3)):
            await self._put(self.rng.randint(1, 4))
            await asyncio.sleep(self.rng.uniform(0, 1.5))

    async def quiet_hours(self) -> None:
        for _ in range(self.rng.randint(1, RECENT + 1)):
            await self._pass(HOUR)
            await self._put(1)

    async def quiet_months(self) -> None:
        for _ in range(RECENT + 1):
            await self._pass(self.rng.randint(1, 200) * DAY)

    async def planned_cleanup(self) -> None:
        await self._put(20)
        await self._delete_most(left=len(self.content) // 3)
        await self.quiet_hours()

    async def accidental_deletion(self) -> None:
        if self.rng.random() < 0.5:
            await self.planned_cleanup()
        await self._put(1)
        second = await self._delete_most(left=0)
        await self.quiet_months()
        await self._check()
        if self.rng.random() < 0.5:
            await self._restore_to(self.branch, second)

    async def operator_deletes_old_branches(self) -> None:
        for branch in self.branches[:-2]:
            for name in branch.files:
                (self.site.location / name).unlink(missing_ok=True)
                shutil.rmtree(self._folder(name), ignore_errors=True)
        del self.branches[:-2]

    # -------------------------------------------------------------------------------------- faults

    async def power_failure(self) -> None:
        await self._put(2)
        for machine in self.site.machines:
            await machine.kill()
        self.site.step_clocks(self.rng.choice([0, HOUR]))
        await self.site.start()

    async def lost_or_damaged_disk(self) -> None:
        machine = self.rng.choice(self.site.machines)
        await self.rng.choice([machine.wipe, machine.damage])()
        await self.site.start()

    async def storage_outage(self) -> None:
        away = self.site.location.rename(self.site.location.with_name("unmounted"))
        await self.writes()
        self.site.step_clocks(self.rng.choice([0, HOUR]))
        await self.writes()
        away.rename(self.site.location)

    async def clock_steps_back(self) -> None:
        seconds, now = self.rng.choice([5, 600, 2 * HOUR]), math.ceil(self.site.now)
        self._repeated.append(range(now - seconds - 2, now + 2))
        self.site.step_clocks(-seconds)
        await self.writes()
        if self.rng.random() < 0.5:
            await self.restore_newest()
        await self._pass(max(now + 2 - self.site.now, 2))  # A leader ignores smaller steps.

    async def changes_go_missing_for_a_while(self) -> None:
        for _ in range(2):
            await self._put(1)
            await self._pass(HOUR)
        folder = self._folder(sorted(self.branch.files)[-2])
        away = folder.rename(self.site.location.with_name("away"))
        if self.site.ctl("snapshot", "status", self.site.location).status != 1:
            self._fail("status does not notice that changes are missing")
        away.rename(folder)

    # ---------------------------------------------------------------------------------- recoveries

    async def restore_newest(self) -> None:
        await self._restore(self.content)

    async def restore_on_new_addresses(self) -> None:
        await self._restore(self.content, moves=True)

    async def restore_to_the_wrong_time_first(self) -> None:
        await self._pass(HOUR)
        branch, seconds = self.branch, []
        for _ in range(2):
            await self._put(2)
            seconds.append(await self._finish_second())
        await self._put(1)
        for second in self.rng.sample(seconds, 2):
            await self._restore_to(branch, second)

    async def restore_one_full_backup(self) -> None:
        await self._pass(HOUR)
        file, content = self.site.location / max(self.branch.files), self.content
        await self.writes()
        await self._restore(content, source=file)

    async def automatic_restore(self) -> None:
        await self._disaster()
        await self.site.start("--if-backups-exist=restore")
        await self._begin_branch(self.content)

    async def force_new_cluster(self) -> None:
        site = self.site
        survivor, *others = self.rng.sample(site.machines, len(site.machines))
        await asyncio.sleep(1)
        await survivor.kill()
        content = self.content
        if self.rng.random() < 0.7:
            await site.start(only=others)
            await self.rng.choice([self.writes, self.quiet_hours])()
            await self._settle()
        for machine in others:
            await machine.wipe()
        self._note_files()
        await site.start("--force-new-cluster", only=[survivor])
        survivor.flags = site.flags
        await self._begin_branch(content)
        for machine in others:
            await asyncio.sleep(6)
            added = asyncio.get_running_loop().create_future()
            site.leader.server.member_changes.add((machine.url,), added.set_result)
            assert await added is None
            await site.start(only=[machine])

    async def start_without_data_by_mistake(self) -> None:
        site, good = self.site, self.branch
        await self._disaster()
        await site.start("--if-backups-exist=ignore", self.rng.choice(_BOOTSTRAP_FLAGS))
        self.branches.append(Branch([(0, {})]))
        flags: list[str] = []
        if self.rng.random() < 0.5:
            await self._change(PutRequest(b"stray", b""), {b"stray": b""}, is_checked=False)
            flags = ["--from", max(good.files)]
        await self._settle()
        await asyncio.sleep(1)
        if not site.metric("restore_ambiguous"):
            self._fail("health does not warn about the backups of the lost cluster")
        if self.site.ctl("snapshot", "status", site.location).status != bool(flags):
            self._fail("status disagrees with the restore")
        await self._restore(good.states[-1][1], *flags)

    # --------------------------------------------------------------------------------------- steps

    async def _put(self, count: int) -> None:
        for _ in range(count):
            self._writes += 1
            key, value = b"k%03d" % self.rng.randrange(300), b"%d" % self._writes
            await self._change(PutRequest(key, value), self.content | {key: value})

    async def _delete_most(self, left: int) -> int:
        await self._pass(HOUR)
        second, keys = await self._finish_second(), sorted(self.content)
        kept = {key: self.content[key] for key in keys[:left]}
        await self._change(DeleteRangeRequest(keys[left], b"\0"), kept)
        self.branch.guarded.append(second)
        return second

    async def _change(
        self, command: PutRequest | DeleteRangeRequest, content: Content, *, is_checked: bool = True
    ) -> None:
        await self.site.until(lambda: self.site.leader)
        # In the middle of a second, so that the model and the cluster agree on its date
        if not 0.2 < self.site.now % 1 < 0.8:
            await asyncio.sleep((0.25 - self.site.now) % 1)
        await self.site.propose(command)
        revision, branch = self.site.leader.state.store.revision, self.branch
        if is_checked and revision <= self._highest_revision:
            self._fail(f"a write got a revision that clients had passed: {revision}")
        self._highest_revision = revision if is_checked else self._highest_revision
        branch.states.append((self.site.now, content))
        branch.guarded = [
            guarded for guarded in branch.guarded if 2 * len(content) <= len(branch.at(guarded))
        ]

    async def _finish_second(self) -> int:
        await asyncio.sleep(1)
        second = math.floor(self.site.now)
        await asyncio.sleep(1)
        return second

    async def _pass(self, seconds: float) -> None:
        await self._settle()
        self.site.step_clocks(math.ceil(seconds))
        await self._settle()

    async def _settle(self) -> None:
        await self.site.back_up()
        self._note_files()

    def _note_files(self) -> None:
        """Attribute the new full backups to the current branch. Call this before a branch ends."""
        known = {name for branch in self.branches for name in branch.files}
        self.branch.files |= {path.name for path in self.site.location.glob("*.db")} - known

    async def _disaster(self) -> None:
        await self._settle()
        await self.site.lose_all_disks()
        await asyncio.sleep(2)

    async def _restore_to(self, branch: Branch, second: int) -> None:
        await self._restore(branch.at(second), "--at", f"@{second}")

    async def _restore(
        self, content: Content, *flags: str, source: Path | None = None, moves: bool = False
    ) -> None:
        await self._disaster()
        if moves:
            self.site.move()
        for outcome in self.site.restore(*flags, source=source):
            assert outcome.status == 0, outcome.err
        await self.site.start()
        await self._begin_branch(content)

    async def _begin_branch(self, content: Content) -> None:
        assert content_of(self.site.leader.state) == content, "the cluster has other data"
        self.branches.append(Branch([(0, content)]))
        await self._put(1)
        await self._settle()

    def _folder(self, file: str) -> Path:
        return self.site.location / "changes" / file.removesuffix(".db")

    # -------------------------------------------------------------------------------------- checks

    async def _check(self) -> None:
        await self._settle()
        await asyncio.sleep(0.5)  # for retention
        self._expect(self.content, "the restore without flags")
        if self.site.metric("restore_ambiguous"):
            self._fail("health warns about an ambiguous restore")
        for second in self.branch.guarded:
            self._expect(self.branch.at(second), "the state before a mass deletion", second)
        self._check_space()
        self._check_periods()

    def _check_space(self) -> None:
        existing = {path.name for path in self.site.location.glob("*.db")}
        halvings = max(len(content) for _, content in self.branch.states).bit_length()
        if len(self.branch.files & existing) > 2 * RECENT + DAILY + WEEKLY + halvings:
            self._fail("there are more full backups than the manual allows for")
        if {f"{path.name}.db" for path in self.site.location.glob("changes/*")} - existing:
            self._fail("changes have outlived their full backup")

    def _check_periods(self) -> None:
        status, offers = self.site.ctl("snapshot", "status", self.site.location), []
        if status.status:
            self._fail(f"status fails: {status.err}")
        for file, lines in _BRANCH.findall(status.err):
            branch = next(owner for owner in self.branches if file in owner.files)
            for first, last, *flags in _PERIOD.findall(lines):
                period = range(
                    int(parse_moment(first, self.site.now)),
                    int(parse_moment(last, self.site.now)) + 1,
                )
                changes = [int(since) + offset for since, _ in branch.states for offset in (-1, 0)]
                seconds = {
                    period[0],
                    period[-1],
                    *(moment for moment in changes if moment in period),
                }
                seconds = {
                    moment
                    for moment in seconds
                    if not any(moment in span for span in self._repeated)
                }
                offers += [(branch, moment, [*filter(None, flags)]) for moment in sorted(seconds)]
        writes = [since for since, _ in self.branch.states[1:]]
        if "restorable" not in status.err and writes and writes[-1] > writes[0] + 5:
            self._fail(f"status offers no period: {status.err}")
        for branch, second, flags in self.rng.sample(offers, min(len(offers), 2)):
            self._expect(branch.at(second), "a period that status offers", second, *flags)

    def _expect(self, content: Content, what: str, second: int = 0, *flags: str) -> None:
        """Restore into a scratch directory, and compare."""
        at = ("--at", f"@{second}") if second else ()
        with tempfile.TemporaryDirectory() as scratch:
            outcome = self.site.ctl(
                "snapshot", "restore", self.site.location, "--data-dir", scratch, *at, *flags
            )
            if outcome.status:
                self._fail(f"{what} cannot be restored: {at} {outcome.err}")
            elif content_of(read(Path(scratch))[2]) != content:
                self._fail(f"{what} is restored with other data: {at} {outcome.err}")

    def _fail(self, text: str) -> None:
        self.violations.append(f"after {self._event}: {text}")


_BOOTSTRAP_FLAGS = "--initial-cluster-state=new", "--initial-cluster-state=auto"
EVENTS: list[Callable[[Years], Awaitable[None]]] = [
    method
    for name, method in vars(Years).items()
    if inspect.iscoroutinefunction(method) and not name.startswith("_") and name != "run"
]


async def live_through_years(root: Path, seed: int, rounds: int, violations: list[str]) -> None:
    """Let each event happen `rounds` times, and append what goes wrong to `violations`."""
    async with BackedUpSite(root, 3, *FLAGS, seed=seed) as site:
        site.step_clocks(IN_2026 - site.now)
        life = Years(site, seed, violations)
        try:
            await life.run(rounds)
        except AssertionError as error:
            life._fail(f"life cannot go on: {error}")
