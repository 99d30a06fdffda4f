"""A queue of jobs on three servers. Each job has one worker, also if workers and servers crash.

Start each server in a terminal of its own, with its ID, its directory and the ports of all three:

    python examples/jobs.py 1 server1 7001 7002 7003
    python examples/jobs.py 2 server2 7001 7002 7003
    python examples/jobs.py 3 server3 7001 7002 7003

Type `add NAME`, `take` and `done NAME`. test_jobs.py tests the queue in virtual time.
"""

import asyncio
import json
import secrets
import sys
from collections.abc import Iterable
from pathlib import Path

import raft


class Jobs:
    """The state machine. Commands are JSON: a token, an action and the name of a job."""

    def __init__(self) -> None:
        # The jobs with the time until which a worker has them; 0 for free ones.
        self.jobs: dict[str, float] = {}
        # The results of the last five minutes by token, each with its cluster time.
        self.results: dict[str, tuple[float, str | None]] = {}

    def check_command(self, command: bytes) -> None:
        _, action, _ = json.loads(command)
        if action not in ("add", "take", "done"):
            raise ValueError(f"there is no action {action!r}")

    def apply(self, command: bytes, context: raft.Context) -> str | None:
        token, action, job = json.loads(command)
        if token not in self.results:
            self.results[token] = (context.seconds, self.change(action, job, context.seconds))
            # The oldest results come first.
            while next(iter(self.results.values()))[0] < context.seconds - 300:
                del self.results[next(iter(self.results))]
        return self.results[token][1]

    def change(self, action: str, job: str, now: float) -> str | None:
        if action == "add":
            self.jobs.setdefault(job, 0)
        elif action == "done":
            self.jobs.pop(job, None)
        else:
            job = next((name for name, taken_until in self.jobs.items() if taken_until <= now), "")
            if not job:
                return None
            self.jobs[job] = now + 30
        return job

    def capture(self) -> Iterable[bytes]:
        return [json.dumps([self.jobs, self.results]).encode()]

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.jobs, self.results = json.loads(b"".join(chunks))


async def call(server: raft.Server[str | None], action: str, job: str = "") -> str | None:
    """Apply an action exactly once, even if a response is lost."""
    command = json.dumps([secrets.token_hex(8), action, job]).encode()
    async with asyncio.timeout(120):
        while True:
            try:
                return await server.propose(command)
            except raft.OutcomeUnknown, raft.ProposalDropped:
                await asyncio.sleep(0.1)


async def main(server_id: int, directory: Path, ports: list[str]) -> None:
    urls = {number: f"http://127.0.0.1:{port}" for number, port in enumerate(ports, start=1)}
    async with raft.Server(server_id, Jobs(), directory, urls[server_id], founders=urls) as server:
        while line := await asyncio.to_thread(sys.stdin.readline):
            action, _, job = line.strip().partition(" ")
            try:
                print(await call(server, action, job), flush=True)
            except raft.RaftError as error:
                print("nothing was changed:", error, flush=True)
            except TimeoutError:
                print("timed out; the action may have been applied", flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    asyncio.run(main(int(sys.argv[1]), Path(sys.argv[2]), sys.argv[3:]))
