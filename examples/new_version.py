"""A counter whose program changes while its servers run.

Start each server in a terminal of its own, with the version, its ID, its directory and all ports:

    python examples/new_version.py 1 1 server1 7001 7002 7003
    python examples/new_version.py 1 2 server2 7001 7002 7003
    python examples/new_version.py 1 3 server3 7001 7002 7003

Type numbers, also negative ones. Then end one server after another with Ctrl-D, and start it with
version 2. When all have it, negative numbers count as 0, and there is the command `reset`.
"""

import asyncio
import sys
from collections.abc import Iterable
from pathlib import Path

import raft


class Counter:
    """The state machine: the sum of all committed numbers."""

    total = 0

    def apply(self, command: bytes, context: raft.Context) -> int:
        if context.version < 2:
            self.total += int(command)
        elif command == b"reset":
            self.total = 0
        else:
            self.total += max(int(command), 0)
        return self.total

    def capture(self) -> Iterable[bytes]:
        return [b"%d" % self.total]

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.total = int(b"".join(chunks))


async def execute(server: raft.Server[int], line: str) -> str:
    """Return the response to a line of input."""
    if line == "reset" and server.version < 2:
        return "not yet, because some servers run the old program"
    return str(await server.propose(line.encode()))


async def main(version: int, server_id: int, directory: Path, ports: list[str]) -> None:
    urls = {number: f"http://127.0.0.1:{port}" for number, port in enumerate(ports, start=1)}
    async with raft.Server(
        server_id, Counter(), directory, urls[server_id], founders=urls, version=version
    ) as server:
        while line := await asyncio.to_thread(sys.stdin.readline):
            try:
                print(await execute(server, line.strip()), flush=True)
            except raft.RaftError as error:
                print("error:", error, flush=True)


if len(sys.argv) < 5:
    sys.exit(__doc__)
asyncio.run(main(int(sys.argv[1]), int(sys.argv[2]), Path(sys.argv[3]), sys.argv[4:]))
