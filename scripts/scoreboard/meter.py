"""Starts members from any checkout, and measures their memory and the delays of their clients."""

import os
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import grpc
import pytest

from scripts.harness.greedy_clients import peak_memory
from scripts.harness.processes import COMMAND, Cluster, Member
from scripts.scoreboard.score import Score

ROOT: Final = Path(__file__).parents[2]


class Meter:
    """Measures the one member that a scenario runs, whoever starts it."""

    def __init__(self, source: Path, directory: Path, patch: pytest.MonkeyPatch) -> None:
        """Until `patch` is undone, members run the product code in the checkout `source`."""
        self.score = Score()
        self.source = source
        self.directory = directory
        self.patch = patch
        self._member: Member | None = None
        start, kill = Member.start, Member.kill

        def start_from_source(member: Member) -> None:
            member.environment["PYTHONPATH"] = self.import_path
            self._member = member
            start(member)

        def measure_and_kill(member: Member) -> None:
            self.score.peak_mb = max(self.score.peak_mb, peak_memory(member) / 1e6)
            kill(member)

        patch.setattr(Member, "start", start_from_source)
        patch.setattr(Member, "kill", measure_and_kill)

    @property
    def import_path(self) -> str:
        return os.pathsep.join([str(self.source), str(ROOT)])

    @contextmanager
    def member(self, *flags: str, limit_mib: int = 0) -> Iterator[Member]:
        """Run a member, in a container with this memory limit unless it is 0."""
        command = COMMAND
        if limit_mib:
            (self.directory / "proc/self").mkdir(parents=True)
            (self.directory / "proc/self/cgroup").write_text("0::/\n")
            self.set_limit("memory.max", limit_mib)
            command = [sys.executable, "-m", "scripts.harness.capped_member", str(self.directory)]
        with Cluster(self.directory, size=1, flags=flags, command=command) as cluster:
            yield cluster.members[0]

    def set_limit(self, name: str, mebibytes: int) -> None:
        """Write one of the files in the member's cgroup."""
        cgroup = self.directory / "sys/fs/cgroup"
        cgroup.mkdir(parents=True, exist_ok=True)
        (cgroup / name).write_text(f"{mebibytes << 20}\n")

    def clock(self) -> float:
        """Return seconds, not counting those in which the member or the caller waited for a CPU."""
        assert self._member is not None
        assert self._member.process is not None
        tasks = (self._member.process.pid, "thread-self")
        waits = [int(Path(f"/proc/{task}/schedstat").read_text().split()[1]) for task in tasks]
        return time.monotonic() - sum(waits) / 1e9

    @contextmanager
    def timing(self, kind: str) -> Iterator[None]:
        """Record the duration of a well-behaved request."""
        began = self.clock()
        yield
        self.score.add_delay(kind, (self.clock() - began) * 1000)

    @contextmanager
    def request(self, kind: str) -> Iterator[None]:
        """Like `timing`, but record a gRPC error and continue."""
        with self.timing(kind):
            try:
                yield
            except grpc.RpcError as error:
                self.score.errors.append(f"{kind}: {error.details()}")


Scenario = Callable[[Meter], None]


def run(scenario: Scenario, source: Path) -> Score:
    """Run a scenario on the product code in `source`. An exception counts as an error."""
    with tempfile.TemporaryDirectory() as directory, pytest.MonkeyPatch.context() as patch:
        meter = Meter(source, Path(directory), patch)
        try:
            scenario(meter)
        except Exception as error:
            text = error.details() if isinstance(error, grpc.Call) else repr(error)
            frame = traceback.extract_tb(error.__traceback__)[-1]
            meter.score.errors.append(f"{text[:300]} in {frame.name}: {frame.line}")
        return meter.score
