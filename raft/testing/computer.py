"""The simulated machine that a test server runs on, including its disk and its disk thread."""

import asyncio
import random
from collections import deque
from pathlib import Path
from typing import Any, Final, cast

from raft.runtime.disk_threads import Job, OnFailure
from raft.server.environment import Environment
from raft.sim.disk import PowerLoss, SimulatedDisk
from raft.storage.filesystem import Files
from raft.testing.network import Host, MemoryNetwork

_SEGMENT_BYTES: Final = 256 * 1024


class Computer:
    """A machine that runs one process at a time. Its disk outlives the processes.

    Invariants:
      1. Once a process has been killed, nothing that it does reaches the disk.
    """

    # How long one disk write takes.
    write_seconds = 0.001

    def __init__(self, network: MemoryNetwork, server_id: int, seed: int) -> None:
        self.directory = Path(f"/server{server_id}")
        self._random = random.Random(f"computer {server_id} {seed}")
        self.disk = SimulatedDisk(self._random, self.directory)
        self._host = Host(network, server_id)
        self._process: _Process | None = None

    def start_process(self) -> Environment:
        """Start a new process, and return the environment for its server."""
        loop = asyncio.get_running_loop()
        process = self._process = _Process(self)
        return Environment(
            files=cast(Files, process),
            network=self._host,
            start_worker=process.start_worker,
            segment_bytes=_SEGMENT_BYTES,
            clock=lambda: int(loop.time() * 1e9),
            rng=random.Random(self._random.getrandbits(64)),
        )

    def kill(self, *, lose_power: bool, tears_write: bool = True) -> None:
        """Kill the process. If `tears_write` is true, part of a write in flight may be done."""
        process, self._process = self._process, None
        if process is not None:
            if tears_write:
                process.tear_write(self._random)
            process.has_ended = True
        if lose_power:
            self.disk.lose_power()
        else:
            self.disk.kill()


class _Process:
    """One process's view of the disk. Once the process is killed, every operation fails."""

    def __init__(self, computer: Computer) -> None:
        self.computer = computer
        self.has_ended = False
        self._worker: _Worker | None = None

    def __getattr__(self, name: str) -> Any:
        operation = getattr(self.computer.disk, name)
        return self._refuse if self.has_ended else operation

    def _refuse(self, *_arguments: object) -> None:
        raise PowerLoss

    def close(self, descriptor: int) -> None:
        self.computer.disk.close(descriptor)

    def start_worker(
        self, loop: asyncio.AbstractEventLoop, _name: str, on_failure: OnFailure
    ) -> _Worker:
        self._worker = _Worker(self, loop, on_failure)
        return self._worker

    def tear_write(self, rng: random.Random) -> None:
        """Perform part of the write in flight, if there is one."""
        if self._worker is not None and self._worker.jobs:
            self.computer.disk.operations_left = rng.choice((0, 0, 1, 2, 3))
            try:
                self._worker.jobs[0][0]()
            except PowerLoss, OSError:
                pass


class _Worker:
    """Implements `raft.runtime.disk_threads.Worker` in virtual time."""

    def __init__(
        self, process: _Process, loop: asyncio.AbstractEventLoop, on_failure: OnFailure
    ) -> None:
        self.jobs: deque[tuple[Job, Job]] = deque()
        self._process = process
        self._loop = loop
        self._on_failure = on_failure

    def submit(self, job: Job, done: Job) -> None:
        self.jobs.append((job, done))
        if len(self.jobs) == 1:
            self._loop.call_later(self._process.computer.write_seconds, self._run)

    def stop(self) -> None:
        while self.jobs and not self._process.has_ended:
            self._do()

    def _run(self) -> None:
        if self.jobs and not self._process.has_ended:
            self._do()
            if self.jobs:
                self._loop.call_later(self._process.computer.write_seconds, self._run)

    def _do(self) -> None:
        job, done = self.jobs[0]
        try:
            job()
        except Exception as error:
            self.jobs.clear()
            self._on_failure(error)
            return
        else:
            self._loop.call_soon(done)
        self.jobs.popleft()
