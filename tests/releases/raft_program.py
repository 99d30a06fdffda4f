"""A program on `raft.Server` that runs with the `raft` of every release; tests talk to its stdin.

    python raft_program.py ID DIRECTORY PORT,PORT,PORT

Each line of stdin is a request, and each line of stdout its answer in JSON.
"""

import asyncio
import hashlib
import json
import logging
import sys
from collections.abc import Iterable
from pathlib import Path

import raft


class Journal:
    """Its state tells which commands it has received, and in which order."""

    def __init__(self) -> None:
        self.count = 0
        self.digest = b""

    def apply(self, command: bytes) -> int:
        if command == b"fail":
            raise ValueError("this command always fails")
        self.count += 1
        self.digest = hashlib.sha256(self.digest + command).digest()
        return self.count

    def capture(self) -> Iterable[bytes]:
        return [b"%d" % self.count, self.digest]

    def restore(self, chunks: Iterable[bytes]) -> None:
        count, self.digest = chunks
        self.count = int(count)


async def answer(server: raft.Server[int], journal: Journal, line: str) -> object:
    match line.split():
        case ["propose", text]:
            return await server.propose(text.encode())
        case ["large", size, byte]:
            return await server.propose(bytes([int(byte)]) * int(size))
        case ["state"]:
            await server.read_barrier()
            return [journal.count, journal.digest.hex()]
        case ["leader"]:
            return server.leader
        case _:
            raise ValueError(f"no request: {line}")


async def main(server_id: int, directory: str, ports: str) -> None:
    logging.basicConfig(level=logging.INFO)
    urls = {at: f"http://127.0.0.1:{port}" for at, port in enumerate(ports.split(","), 1)}
    journal = Journal()
    server = raft.Server(
        server_id,
        journal,
        Path(directory),
        urls[server_id],
        founders=urls,
        snapshot_entries=50,
        # A request can wait for the other servers to start, and for several elections.
        timeout_seconds=30,
    )
    await server.start()
    while line := await asyncio.to_thread(sys.stdin.readline):
        try:
            result = await answer(server, journal, line)
        except (raft.RaftError, TimeoutError) as error:
            result = f"{type(error).__name__}: {error}"
        sys.stdout.write(json.dumps(result) + "\n")
        sys.stdout.flush()
    await server.stop()


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1]), sys.argv[2], sys.argv[3]))
