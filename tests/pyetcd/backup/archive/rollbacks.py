"""Rolls machines back to old copies, and checks that no restore returns the abandoned log silently.

A third of the clusters are not rolled back. Their restores must never ask the operator to choose.
To count the outcomes of the first 80 seeds, run:

    python -m tests.pyetcd.backup.archive.rollbacks 80
"""

import asyncio
import logging
import re
import shutil
import sys
import tempfile
from collections import Counter
from pathlib import Path
from random import Random

from pyetcd.backup.reading import read
from pyetcd.protocol.messages.rpc import PutRequest
from raft.testing import VirtualLoop
from scripts.sim.machine import Machine
from tests.pyetcd.backup.archive.machines import HOUR, BackedUpSite, content_of, without_threads

_INTERVAL = 20


class Rollback:
    """One cluster, whose layout and faults the seed determines."""

    def __init__(self, root: Path, seed: int, violations: list[str]) -> None:
        self.root, self.violations = root, violations
        self.rng = rng = Random(seed)
        self.is_rolled_back = seed % 3 > 0
        self.is_shared = rng.random() < 0.3
        self.is_continuous = rng.random() < 0.6
        self.interval = rng.choice([_INTERVAL, 1000 * HOUR]) if self.is_continuous else _INTERVAL
        flags = f"--backup-interval={self.interval}s", "--heartbeat-interval=300"
        flags += (
            "--election-timeout=1500",
            f"--backup-changes-interval={int(self.is_continuous)}s",
        )
        self.site = BackedUpSite(root, 3, *flags, seed=seed)
        self.keys = set[bytes]()
        self.is_damaged = False

    def location(self, machine: Machine) -> Path:
        return self.site.location if self.is_shared else self.root / f"of-{machine.name}"

    async def start(self, machines: list[Machine]) -> None:
        for machine in machines:
            self.location(machine).mkdir(exist_ok=True)
            machine.flags = [*self.site.flags, f"--backup-dir={self.location(machine)}"]
            machine.start()
        await self.site.until(lambda: all(machine.is_voter for machine in machines))

    async def write(self, prefix: str) -> None:
        """Write some keys, and wait until the backups have them."""
        for _ in range(self.rng.choice([1, 3, 30])):
            self.keys.add(key := f"{prefix}{len(self.keys)}".encode())
            await self.site.propose(PutRequest(key))
            await asyncio.sleep(self.rng.random() / 4)
        await asyncio.sleep(6 if self.is_continuous else _INTERVAL + 4)

    async def ordinary_event(self, machines: list[Machine]) -> None:
        match self.rng.choice(["nothing", "failover", "one clock", "all clocks"]):
            case "failover" if leader := self.site.leader:
                await leader.kill()
                await asyncio.sleep(4)
                await self.start([leader])
            case "one clock":
                self.rng.choice(machines).wall_offset += self.rng.choice([-HOUR, HOUR])
            case "all clocks":
                self.site.step_clocks(self.rng.choice([-HOUR, HOUR]))
            case _:
                pass

    async def run(self) -> str:
        """Return the outcome of the restore."""
        async with self.site as site:
            await self.start(site.machines)
            await self.write("common")
            if self.rng.random() < 0.3:
                await site.lose_all_disks()
                site.restore(source=self.location(site.machines[0]))
                await self.start(site.machines)
                await self.write("restored")
            elif self.rng.random() < 0.3:
                await site.machines[0].wipe()
                await self.start(site.machines[:1])
                await self.write("replaced")
            await self.ordinary_event(site.machines)
            running = await self.roll_back() if self.is_rolled_back else site.machines
            await self.ordinary_event(running)
            await self.write("new")
        sources = sorted({*map(self.location, site.machines), *self.root.glob("offsite")})
        if self.rng.random() < 0.4:
            for source in sources:
                shutil.copytree(source, self.root / "merged", dirs_exist_ok=True)
            sources = [self.root / "merged"]
        files = sorted(file for source in sources for file in source.glob("changes/*/*"))
        files += sorted(file for source in sources for file in source.glob("*.db"))
        for file in self.rng.sample(files, min(self.rng.choice([0, 0, 1, 4]), len(files))):
            data, self.is_damaged = file.read_bytes(), True
            file.write_bytes(data[:-1] + bytes([data[-1] ^ 1]))
        return self.judge(sources)

    async def roll_back(self) -> list[Machine]:
        """Let the cluster continue from old copies of some machines, and return those."""
        site, common = self.site, set(self.keys)
        chosen = self.rng.sample(site.machines, self.rng.choice([2, 3]))
        disks = [await machine.save_disk() for machine in chosen]
        places = [] if self.is_shared else list(map(self.location, chosen))
        for place in places:
            shutil.copytree(place, place.with_suffix(".old"))
        await self.start(site.machines)
        await self.write("abandoned")
        await self.ordinary_event(site.machines)
        await self.write("abandoned")
        for machine in site.machines:
            await machine.stop()
        if places and (len(chosen) == 3 or self.rng.random() < 0.3):
            shutil.copytree(places[0], self.root / "offsite")
        for place in places:
            shutil.rmtree(place)
            place.with_suffix(".old").rename(place)
        for machine, disk in zip(chosen, disks, strict=True):
            await machine.mount(disk)
        site.step_clocks(self.rng.choice([0, -HOUR]))
        self.keys = common
        await self.start(chosen)
        await asyncio.sleep(6)
        return chosen

    def restore(self, *arguments: object) -> tuple[set[bytes] | None, str]:
        """Return the restored keys, or None if the command fails, and its messages."""
        shutil.rmtree(target := self.root / "scratch", ignore_errors=True)
        outcome = self.site.ctl("snapshot", "restore", *arguments, "--data-dir", target)
        return None if outcome.status else set(content_of(read(target)[2])), outcome.err

    def judge(self, sources: list[Path]) -> str:
        keys, messages = self.restore(*sources)
        if keys is not None:
            if keys == self.keys:
                return "restored"
            self.violations.append(f"the restore differs in {sorted(keys ^ self.keys)[:5]}")
            return "silently wrong"
        if "choose one with" not in messages:
            if not self.is_damaged:
                self.violations.append(f"the restore fails without any damage: {messages}")
            return "failed"
        if not self.is_rolled_back:
            self.violations.append(f"the operator has to choose without a rollback: {messages}")
        offers = re.findall(r"--from (\S+) \(", messages)
        results = [self.restore(*sources, "--from", offer)[0] for offer in offers]
        for found in filter(None, results):
            if {b"new", b"aba"} <= {key[:3] for key in found} or results.count(found) > 1:
                self.violations.append(f"the choices do not select different logs: {messages}")
        if self.keys not in results and not self.is_damaged:
            self.violations.append(f"no choice restores the new log: {messages}")
        return "asked"


async def live_through_rollbacks(root: Path, seed: int, rounds: int, violations: list[str]) -> None:
    for number in range(3 * rounds):
        (directory := root / str(number)).mkdir()
        await Rollback(directory, 3 * rounds * seed + number, violations).run()


def main(seeds: int) -> int:
    logging.getLogger().addHandler(logging.NullHandler())
    outcomes, violations = Counter[str](), list[str]()
    for seed in range(seeds):
        with tempfile.TemporaryDirectory() as root, without_threads():
            rollback = Rollback(Path(root), seed, found := [])
            outcome = asyncio.run(rollback.run(), loop_factory=VirtualLoop)
        outcomes[f"{'with' if rollback.is_rolled_back else 'without'} a rollback: {outcome}"] += 1
        violations += [f"seed {seed}: {text}" for text in found]
    counts = (f"{outcome}: {count}" for outcome, count in sorted(outcomes.items()))
    print(*violations, *counts, sep="\n")  # noqa: T201
    return bool(violations)


if __name__ == "__main__":
    raise SystemExit(main(int(sys.argv[1])))
