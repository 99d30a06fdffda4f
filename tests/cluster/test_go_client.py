"""etcd's Go client receives right data while it is paused, throttled and cut off.

The program in `scripts/harness/go_client` checks what it receives. This test causes the faults.
"""

import asyncio
import random
import shutil
import signal
import subprocess
import time
from collections.abc import Coroutine, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from pyetcd.client import Client, Put
from pyetcd.testing.relay import Link, Relay, copy, read, write
from scripts.harness.go_programs import MODULE
from scripts.harness.processes import OTHER_SERVER, Cluster, wait_for

GO = shutil.which("go") or ""
BYTES_PER_SECOND = 4_000_000
# Even without the outage, longer than the 30 seconds that a member waits for the reader of a list
PAUSE_SECONDS = 48
# Longer than a member's request timeout, which is nine seconds with this election timeout
OUTAGE_SECONDS = 12
STEP_SECONDS = 120

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not GO, reason="needs Go, to build a program on etcd's client"),
    pytest.mark.skipif(OTHER_SERVER, reason="needs the v3 API of etcd 3.7"),
]


class BadLink(Relay):
    """Throttles responses. While `cuts` is set, it also breaks connections at random bytes."""

    cuts = False
    _random = random.Random(1)

    async def directions(self, link: Link) -> Iterable[Coroutine[Any, Any, None]]:
        return copy(link.requests, link.server), self._copy_responses(link)

    async def _copy_responses(self, link: Link) -> None:
        while True:
            data = await read(link.answers)
            if self.cuts and self._random.random() < 0.05:
                await write(link.client, data[: self._random.randrange(len(data))])
                raise EOFError
            await write(link.client, data)
            await asyncio.sleep(len(data) / BYTES_PER_SECOND)


class GoClient:
    """The running program."""

    def __init__(self, process: subprocess.Popen[bytes], output: Path) -> None:
        self.process = process
        self._output = output

    def expect(self, *lines: str) -> None:
        """Wait until the program prints each of these lines once more."""
        start = len(self._lines())

        def is_printed() -> bool:
            assert self.process.poll() is None, self._lines()[-1:]
            return set(lines) <= set(self._lines()[start:])

        wait_for(is_printed, STEP_SECONDS, f"the Go client to print {lines}")

    def finish(self) -> None:
        """Let the program run its final checks."""
        self.process.communicate(timeout=STEP_SECONDS)
        assert self.process.returncode == 0, self._lines()[-1:]

    def _lines(self) -> list[str]:
        return self._output.read_text().splitlines()


@contextmanager
def running(program: Path, name: str, links: list[BadLink]) -> Iterator[GoClient]:
    output = program.with_name(f"{name}.out")
    command = [str(program), *(link.url for link in links)]
    with (
        output.open("wb") as out,
        program.with_name(f"{name}.log").open("wb") as log,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=out, stderr=log) as process,
    ):
        try:
            yield GoClient(process, output)
        finally:
            process.kill()


@pytest.fixture
def program(tmp_path: Path) -> Path:
    path = tmp_path / "go_client"
    command = [GO, "build", "-buildvcs=false", "-o", str(path)]
    subprocess.run(command, cwd=MODULE, check=True)
    return path


def put_all(client: Client, keys: list[str], value_bytes: int) -> None:
    """Write keys in one transaction."""
    client.txn([], [Put(key, bytes(value_bytes)) for key in keys])


def test_go_client_survives_pauses_slow_links_and_cuts(program: Path, tmp_path: Path) -> None:
    with ExitStack() as stack:
        # With the usual timeout, a busy machine causes elections.
        cluster = stack.enter_context(Cluster(tmp_path, flags=["--election-timeout", "2000"]))
        urls = [member.client_url for member in cluster.members]
        client = stack.enter_context(Client(urls, timeout_seconds=STEP_SECONDS))
        for first in range(0, 600, 100):
            put_all(client, [f"list/{number:04d}" for number in range(first, first + 100)], 100)
        # A snapshot must not fit into the buffers on its way.
        for number in range(8):
            client.put(f"ballast/{number}", b"x" * 1_000_000)
        slow = [stack.enter_context(closing(BadLink(url))) for url in urls]
        broken = [stack.enter_context(closing(BadLink(url))) for url in urls]

        paused = stack.enter_context(running(program, "paused", slow))
        paused.expect("write", "event", "list", "snapshot")
        paused.expect("snapshot begun")
        paused.process.send_signal(signal.SIGSTOP)
        # Its watch falls behind by small responses, and then by large ones.
        for number in range(60):
            client.put("small", b"%020000d" % number)
        for _ in range(2):
            put_all(client, [f"large/{number}" for number in range(100)], 3_000)
        resume_at = time.monotonic() + PAUSE_SECONDS

        busy = stack.enter_context(running(program, "busy", broken))
        busy.expect("write", "event")
        followers = cluster.followers()
        for member in followers:
            member.stop()
        time.sleep(OUTAGE_SECONDS)
        for member in followers:
            member.cont()
        busy.expect("write", "event")
        for link in broken:
            link.cuts = True
        busy.expect("write", "write failed", "snapshot failed")
        for link in broken:
            link.cuts = False
        busy.expect("write", "event", "list", "snapshot")
        busy.finish()

        time.sleep(max(0, resume_at - time.monotonic()))
        paused.process.send_signal(signal.SIGCONT)
        paused.expect("write", "event", "list")
        paused.finish()
