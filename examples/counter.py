"""A counter on three servers, which survives the loss of any one of them.

Start each server in a terminal of its own, with its ID, its directory and the ports of all three:

    python examples/counter.py 1 server1 7001 7002 7003
    python examples/counter.py 2 server2 7001 7002 7003
    python examples/counter.py 3 server3 7001 7002 7003

Type numbers. All servers add each of them, and the program prints the sum.

To replace server 3, start a new one with its own port, and type the other lines at server 1:

    python examples/counter.py 4 server4 --join 7004
    add 4 http://127.0.0.1:7004
    remove 3
"""

import asyncio
import sys
from collections.abc import Iterable
from pathlib import Path

import raft


class Counter:
    """The state machine: the sum of all committed numbers."""

    total = 0

    def check_command(self, command: bytes) -> None:
        int(command)

    def apply(self, command: bytes) -> int:
        self.total += int(command)
        return self.total

    def capture(self) -> Iterable[bytes]:
        return [b"%d" % self.total]

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.total = int(b"".join(chunks))


async def execute(server: raft.Server[int], line: str) -> str:
    """Return the response to a line of input."""
    match line.split():
        case ["add", server_id, url]:
            await server.add_server(int(server_id), url)
        case ["remove", server_id]:
            await server.remove_server(int(server_id))
        case _:
            return str(await server.propose(line.strip().encode()))
    return f"servers: {sorted(server.urls)}"


async def main(server_id: int, directory: Path, url: str, founders: dict[int, str]) -> None:
    async with raft.Server(server_id, Counter(), directory, url, founders=founders) as server:
        while line := await asyncio.to_thread(sys.stdin.readline):
            try:
                print(await execute(server, line), flush=True)
            except (raft.RaftError, ValueError) as error:
                print("error:", error, flush=True)


if len(sys.argv) < 4:
    sys.exit(__doc__)
number, path, *ports = sys.argv[1:]
if ports[0] == "--join":
    asyncio.run(main(int(number), Path(path), f"http://127.0.0.1:{ports[1]}", {}))
else:
    urls = {server_id: f"http://127.0.0.1:{port}" for server_id, port in enumerate(ports, start=1)}
    asyncio.run(main(int(number), Path(path), urls[int(number)], urls))
