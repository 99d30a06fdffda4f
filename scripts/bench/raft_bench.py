"""Measures how many entries `raft.Node` replicates per second.

Three processes run a server each. The leader always has `WINDOW` proposals of 64 bytes in flight,
and counts the applied entries.

`scripts.bench` prints the median. The command line of this module starts one of the servers.
"""

import asyncio
import logging
import os
import random
import select
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

import uvloop

import raft
from raft.transport import Transport
from scripts.harness.processes import free_port

WINDOW = 1_000
WARM_UP_SECONDS = 1.0
SECONDS = 5.0
PAYLOAD = b"v" * 64
LIMIT_SECONDS = 30.0


class Machine:
    """Counts the applied entries. While `is_proposing`, it proposes as many again."""

    node: raft.Node
    count = 0
    is_proposing = False

    def apply(self, entries: list[raft.Entry]) -> None:
        count = sum(entry.kind == raft.NORMAL for entry in entries)
        self.count += count
        if self.is_proposing and count:
            asyncio.get_running_loop().call_soon(self.propose, count)

    def propose(self, count: int) -> None:
        for _ in range(count):
            self.node.propose(PAYLOAD)

    def apply_config(self, entry: raft.Entry, change: raft.ConfigChange) -> bool:
        return True

    def configured(self, configuration: raft.Configuration) -> None:
        pass

    def capture(self) -> Iterator[bytes]:
        return iter(())

    def restore(self, meta: raft.SnapshotMeta, chunks: Iterable[bytes]) -> None:
        pass

    def reject(self, rejected: raft.Rejected) -> None:
        sys.exit(f"rejected: {rejected.reason}")


def die(error: BaseException) -> None:
    """End the process, because the measurement is invalid."""
    os.write(2, f"{error!r}\n".encode())
    os._exit(1)


async def serve(server_id: int, directory: Path, ports: list[int]) -> None:
    """Run one server. The leader prints how many entries it has applied per second."""
    disk = raft.DiskStorage.create(raft.StorageConfig(directory), b"")
    recovered = raft.bootstrap(disk, range(1, len(ports) + 1))
    events, machine, rng = raft.PeerEvents(), Machine(), random.Random()
    transport = Transport(server_id, 1, events=events, files=disk, random=rng)
    for peer_id, port in enumerate(ports, start=1):
        if peer_id != server_id:
            transport.add_peer(peer_id, [f"http://127.0.0.1:{port}"])
    leads = asyncio.Event()

    def on_leadership(leadership: raft.Leadership) -> None:
        if leadership.role == "leader":
            leads.set()

    core = raft.CoreConfig(server_id, election_ticks=20, heartbeat_ticks=2, tick_seconds=0.05)
    parts = (core, recovered, disk, transport, machine)
    node = raft.Node(*parts, rng=rng, on_failure=die, on_leadership=on_leadership)
    events.node = machine.node = node
    node.start()
    await transport.start([("127.0.0.1", ports[server_id - 1])])
    await leads.wait()
    await asyncio.sleep(WARM_UP_SECONDS)
    machine.is_proposing = True
    machine.propose(WINDOW)
    await asyncio.sleep(WARM_UP_SECONDS)
    before, started = machine.count, time.perf_counter()
    await asyncio.sleep(SECONDS)
    print(round((machine.count - before) / (time.perf_counter() - started)), flush=True)
    await asyncio.Event().wait()


def measure() -> int:
    """Start three servers, and return the number that the leader prints."""
    # The others print nothing, so all can write into one pipe.
    reader, writer = os.pipe()
    servers = []
    with tempfile.TemporaryDirectory() as root, open(reader) as output:
        ports = [free_port() for _ in range(3)]
        for server_id in (1, 2, 3):
            directory = Path(root) / str(server_id)
            directory.mkdir()
            words = [str(server_id), str(directory), *map(str, ports)]
            command = [sys.executable, "-m", "scripts.bench.raft_bench", *words]
            servers.append(subprocess.Popen(command, stdout=writer))
        os.close(writer)
        try:
            ready, _, _ = select.select([output], [], [], LIMIT_SECONDS)
            line = output.readline() if ready else ""
        finally:
            for server in servers:
                server.kill()
                server.wait()
    if not line:
        sys.exit("no server has led for long enough")
    return int(line)


def main(server_id: str, directory: str, *ports: str) -> None:
    """Run one of the servers."""
    # Until all have started, each one warns that it cannot reach the others.
    logging.disable(logging.WARNING)
    uvloop.run(serve(int(server_id), Path(directory), [int(port) for port in ports]))


if __name__ == "__main__":
    main(*sys.argv[1:])
