"""Runs real members in the test's process."""

import asyncio
import functools
from collections.abc import Callable, Coroutine
from pathlib import Path

import raft
from pyetcd.config import Config, parse
from pyetcd.member import RunningMember
from pyetcd.server.commands import Command, encode
from scripts.harness.processes import free_port
from tests.support.virtual_time import no_loose_errors

PATIENCE_SECONDS = 20


def in_loop[**P](test: Callable[P, Coroutine[None, None, None]]) -> Callable[P, None]:
    """Run a coroutine function in an event loop. An exception in a callback fails the test."""

    @functools.wraps(test)
    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        with asyncio.Runner() as runner, no_loose_errors(runner.get_loop()):
            runner.run(test(*args, **kwargs))

    return run


class World:
    """The members of one cluster, in this process."""

    def __init__(self, directory: Path, size: int = 1, *flags: str) -> None:
        self.flags = flags
        self.directory = directory
        self.peer_ports = [free_port() for _ in range(size)]
        self.client_ports = [free_port() for _ in range(size)]
        self.errors: list[BaseException] = []

    def config(self, number: int = 0, *flags: str) -> Config:
        """Return the configuration of a member."""
        peers = [f"http://127.0.0.1:{port}" for port in self.peer_ports]
        client = f"http://127.0.0.1:{self.client_ports[number]}"
        argv = [
            "-name",
            f"m{number}",
            "-data-dir",
            str(self.data_dir(number)),
            "-listen-client-urls",
            client,
            "-advertise-client-urls",
            client,
            "-listen-peer-urls",
            peers[number],
            "-initial-advertise-peer-urls",
            peers[number],
            "-initial-cluster",
            ",".join(f"m{i}={url}" for i, url in enumerate(peers)),
            "-heartbeat-interval",
            "20",
            "-election-timeout",
            "200",
            *self.flags,
            *flags,
        ]
        return parse(argv, {})

    def data_dir(self, number: int = 0) -> Path:
        """Return the data directory of a member."""
        return self.directory / f"m{number}"

    async def start(self, number: int = 0, *flags: str) -> RunningMember:
        """Start a member."""
        return await RunningMember.start(
            self.config(number, *flags),
            die=self.errors.append,
            on_removed=lambda: None,
        )

    async def ask(
        self, method: str, path: str, body: str = "", number: int = 0, authorization: str = ""
    ) -> tuple[int, bytes]:
        """Send a request; return the status and the body of the response."""
        port = self.client_ports[number]
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        head = [f"{method} {path} HTTP/1.1", "Host: x", "Connection: close"]
        head.append("Content-Type: application/x-www-form-urlencoded")
        head.append(f"Content-Length: {len(body)}")
        head.append(f"Authorization: {authorization}")
        writer.write("\r\n".join([*head, "", body]).encode())
        data = await reader.read()
        writer.close()
        await writer.wait_closed()
        answer, _, rest = data.partition(b"\r\n\r\n")
        return int(answer.split()[1]), rest


def append_uncommitted(data_dir: Path, command: Command) -> None:
    """Add an entry to the log of a stopped member, as if it had crashed before the commit."""
    disk, recovered = raft.DiskStorage.open(raft.StorageConfig(data_dir))
    last = recovered.entries[-1]
    entry = raft.Entry(last.index + 1, last.term, raft.NORMAL, encode(0, command), last.time)
    disk.write_blocking(raft.Write(recovered.hard_state, [entry], None, []))
    disk.close()
