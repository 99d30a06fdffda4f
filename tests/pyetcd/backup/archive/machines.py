"""Real members with real backups in virtual time, and the commands that their operator runs."""

import asyncio
import io
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout, suppress
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from unittest.mock import patch

from pyetcd.backup.archive.worker import ThreadWorker
from pyetcd.ctl.main import run
from pyetcd.protocol.messages.rpc import RangeRequest
from pyetcd.server.commands import Command
from pyetcd.v3.machine.state import V3State
from raft import DiskStorage, StorageConfig
from raft.testing.network import MemoryNetwork
from scripts.sim.machine import Machine

HOUR = 3600
YEAR = 365 * 24 * HOUR
IN_2026 = 1_770_000_000
Content = dict[bytes, bytes]


class Outcome(NamedTuple):
    status: int
    out: str
    err: str


def ctl(*arguments: object) -> Outcome:
    """Run pyetcdctl in this process."""
    with redirect_stdout(io.StringIO()) as out, redirect_stderr(io.StringIO()) as err:
        status = run([str(argument) for argument in arguments])
    return Outcome(status, out.getvalue(), err.getvalue())


def content_of(state: V3State) -> Content:
    return {kv.key: kv.value for kv in state.store.range(RangeRequest(b"\0", b"\0")).kvs}


def clock_of(machine: Machine) -> float:
    return 1.8e9 + asyncio.get_running_loop().time() + machine.wall_offset


async def stop(machine: Machine) -> None:
    """Shut a member down cleanly."""
    await machine._process.stop()
    await machine.kill()


@contextmanager
def without_threads() -> Iterator[None]:
    """Let backups take virtual time. Disks never lose power here, so nothing is flushed."""

    async def run_job(_: ThreadWorker, job: Callable[[], Any]) -> Any:
        await asyncio.sleep(0.01)
        return job()

    def clean_up(_: ThreadWorker, job: Callable[[], object]) -> None:
        with suppress(OSError):
            job()

    with (
        patch.multiple(ThreadWorker, run=run_job, clean_up=clean_up),
        patch.multiple(os, create=True, fsync=lambda _: None, fdatasync=lambda _: None),
    ):
        yield


class BackedUpSite:
    """Two sets of machines, of which one runs the cluster. All share a clock and a location."""

    def __init__(self, root: Path, size: int, *flags: str, seed: int = 0) -> None:
        self.location = root / "backups"
        self.location.mkdir()
        self.flags = [f"--backup-dir={self.location}", "--backup-changes-interval=1s", *flags]
        network, rng = MemoryNetwork(seed), Random(seed)
        self.all = [Machine(number, root, network, rng) for number in range(2 * size)]
        self.machines, self.spares = self.all[:size], self.all[size:]
        for machine in self.all:
            machine.listed = self.machines if machine in self.machines else self.spares
        # `ctl` reads the real clock, and rejects times in the future. This date is too early for
        # the revision floor, so tests that need it step to IN_2026 and use `self.ctl`.
        self.step_clocks(-7e8)

    async def __aenter__(self) -> BackedUpSite:
        return self

    async def __aexit__(self, *_: object) -> None:
        for machine in self.all:
            await machine.kill()

    @property
    def now(self) -> float:
        return clock_of(self.all[0])

    @property
    def leader(self) -> Machine | None:
        return next(
            (machine for machine in self.machines if machine.is_voter and machine.server.is_leader),
            None,
        )

    @property
    def initial_cluster(self) -> str:
        return "--initial-cluster=" + ",".join(
            f"{machine.name}={machine.url}" for machine in self.machines
        )

    def metric(self, name: str) -> float:
        """Return a backup metric of the leader; 0 without one."""
        metrics = self.leader.member._parts.metrics() if self.leader is not None else ()
        return sum(
            row[1]
            for metric in metrics
            if metric.name == f"pyetcd_backup_{name}"
            for row in metric.rows
        )

    def step_clocks(self, seconds: float) -> None:
        for machine in self.all:
            machine.wall_offset += seconds

    def move(self) -> None:
        """Use the other machines from now on."""
        self.machines, self.spares = self.spares, self.machines

    async def until(self, is_true: Callable[[], object], pause: float = 0.1) -> None:
        deadline = asyncio.get_running_loop().time() + 120
        while not is_true():
            errors = [machine.errors[-1:] for machine in self.machines]
            assert asyncio.get_running_loop().time() < deadline, f"no progress: {errors}"
            await asyncio.sleep(pause)

    async def start(self, *flags: str, only: list[Machine] | None = None) -> None:
        """Start the members, and wait until they serve clients."""
        for machine in only or self.machines:
            machine.flags = [*self.flags, *flags]
            machine.start()
        await self.until(
            lambda: self.leader and all(started.is_voter for started in only or self.machines)
        )

    async def force_outdated(self) -> None:
        """Force a sole member, which takes a sign that it has lost writes."""
        (machine,) = self.machines
        await machine.kill()
        DiskStorage.mark_outdated(StorageConfig(machine.directory))
        await self.start("--force-new-cluster")

    async def propose(self, command: Command) -> Any:
        await self.until(lambda: self.leader)
        result = asyncio.get_running_loop().create_future()
        self.leader.server.propose(command, result.set_result)
        assert not isinstance(await result, Exception), result
        return result.result()

    async def back_up(self) -> None:
        """Wait until the location has this hour's full backup, and all changes."""
        now = self.now
        await self.until(
            lambda: (
                now // HOUR * HOUR <= self.metric("last_success_timestamp_seconds")
                and now <= self.metric("changes_last_success_timestamp_seconds") <= self.now
            )
        )

    async def lose_all_disks(self) -> None:
        for machine in self.machines:
            await machine.wipe()

    def ctl(self, *arguments: object) -> Outcome:
        """Run pyetcdctl with the first machine's clock."""
        with patch("time.time", return_value=self.now):
            return ctl(*arguments)

    def restore(self, *flags: object, source: Path | None = None) -> list[Outcome]:
        """Run the restore on each machine."""
        command = "snapshot", "restore", source or self.location, self.initial_cluster, *flags
        return [
            self.ctl(*command, "--name", machine.name, "--data-dir", machine.directory)
            for machine in self.machines
        ]
