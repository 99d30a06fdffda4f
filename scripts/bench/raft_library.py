"""Measures a counter on `raft.Server`, beside PySyncObj. Prints the table of raft/README.md.

Each figure comes from a new cluster of three processes, whose leader keeps a fixed number of calls
in flight. Both libraries keep their logs in files and use their default settings.
"""

import argparse
import asyncio
import json
import logging
import os
import select
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import ExitStack
from functools import partial
from statistics import median_low
from typing import Any, Final, NamedTuple

import raft
from raft.objects import Counter, Objects
from scripts.bench.options import parse, positive
from scripts.harness.processes import free_port

ROWS: Final = {
    "own": "a state machine of your own",
    "objects": "the built-in `Counter`",
    "pysyncobj": "PySyncObj's `ReplCounter`",
}
_START_SECONDS: Final = 60


class Result(NamedTuple):
    per_second: float
    longest_seconds: float
    # The CPU time of all servers for one command, in seconds
    cpu_seconds: float


class Tally:
    """Counts the calls that complete within `seconds`, and times the slowest."""

    def __init__(self, seconds: float) -> None:
        self.count = 0
        self.longest_seconds = 0.0
        self._end = time.monotonic() + seconds

    def add(self, began_at: float) -> bool:
        """Record a call, and return whether to make another one."""
        now = time.monotonic()
        self.longest_seconds = max(self.longest_seconds, now - began_at)
        self.count += now < self._end
        return now < self._end

    def report(self) -> None:
        print(json.dumps([self.count, self.longest_seconds]), flush=True)


class Total:
    """The state machine of the README."""

    total = 0

    def apply(self, command: bytes) -> int:
        self.total += int(command)
        return self.total

    def capture(self) -> Iterable[bytes]:
        return [b"%d" % self.total]

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.total = int(b"".join(chunks))


async def serve_raft(kind: str, number: int, ports: list[int], calls: int, seconds: float) -> None:
    urls = {at: f"http://127.0.0.1:{port}" for at, port in enumerate(ports, 1)}
    application: Any = Total() if kind == "own" else Objects()
    async with raft.Server(number, application, str(number), urls[number], founders=urls) as server:
        add: Callable[[], Awaitable[object]] = (
            partial(server.propose, b"1") if kind == "own" else Counter(server, "total").add
        )
        await server.wait_until(lambda: server.leader == number)
        print("leader", flush=True)
        await asyncio.to_thread(sys.stdin.readline)
        tally = Tally(seconds)

        async def work() -> None:
            while True:
                began_at = time.monotonic()
                await add()
                if not tally.add(began_at):
                    return

        await asyncio.gather(*(work() for _ in range(calls)))
        tally.report()
        await server.wait_closed()


def serve_pysyncobj(number: int, ports: list[int], calls: int, seconds: float) -> None:
    from pysyncobj import SyncObj, SyncObjConf
    from pysyncobj.batteries import ReplCounter

    others = [f"127.0.0.1:{port}" for port in ports]
    settings = SyncObjConf(journalFile=f"{number}.journal", fullDumpFile=f"{number}.dump")
    counter = ReplCounter()
    server = SyncObj(others.pop(number - 1), others, settings, consumers=[counter])
    while not server._isLeader():
        time.sleep(0.05)
    print("leader", flush=True)
    sys.stdin.readline()
    tally, finished = Tally(seconds), threading.Semaphore(0)

    def add() -> None:
        counter.add(1, callback=partial(on_result, time.monotonic()))

    def on_result(began_at: float, _total: int, error: int) -> None:
        if error:  # Repeat the call, which counts as part of the same write.
            counter.add(1, callback=partial(on_result, began_at))
        elif tally.add(began_at):
            add()
        else:
            finished.release()

    for _ in range(calls):
        add()
    for _ in range(calls):
        finished.acquire()
    tally.report()
    threading.Event().wait()


def measure(kind: str, calls: int, seconds: float) -> Result:
    """Start three servers, and let the first leader make the calls."""
    ports = [free_port() for _ in range(3)]
    before = os.times()
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        servers = {}
        for number in (1, 2, 3):
            job = json.dumps([directory, kind, number, ports, calls, seconds])
            command = [sys.executable, "-m", "scripts.bench.raft_library", "--serve", job]
            pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            server = stack.enter_context(subprocess.Popen(command, bufsize=0, **pipes))
            stack.callback(server.kill)
            servers[server.stdout] = server
        output, _ = _read_line(list(servers), _START_SECONDS)
        servers[output].stdin.write(b"\n")
        count, longest_seconds = json.loads(_read_line([output], seconds + _START_SECONDS)[1])
    after = os.times()
    cpu_seconds = sum(after[2:4]) - sum(before[2:4])
    return Result(count / seconds, longest_seconds, cpu_seconds / max(count, 1))


def _read_line(outputs: list[Any], seconds: float) -> tuple[Any, bytes]:
    ready, _, _ = select.select(outputs, [], [], seconds)
    if not ready or not (line := ready[0].readline()):
        sys.exit("a server has failed or does not respond")
    return ready[0], line


def serve(directory: str, kind: str, *arguments: Any) -> None:
    os.chdir(directory)
    # Until all have started, each one warns that it cannot reach the others.
    logging.disable(logging.WARNING)
    if kind == "pysyncobj":
        serve_pysyncobj(*arguments)
    else:
        asyncio.run(serve_raft(kind, *arguments))


def main() -> None:
    """Measure the libraries in turns, and print the medians and the slowest write of all rounds."""
    parser = argparse.ArgumentParser(
        prog="python -m scripts.bench.raft_library", description=__doc__
    )
    parser.add_argument("--seconds", type=positive, default=120, help="duration of each run")
    parser.add_argument("--rounds", type=positive, default=1, help="report the median of N rounds")
    parser.add_argument(
        "--calls", type=positive, nargs="+", default=[1, 100, 1000], help="calls in flight"
    )
    parser.add_argument("--only", choices=ROWS, nargs="+", default=list(ROWS), help="select rows")
    parser.add_argument("--serve", type=json.loads, help=argparse.SUPPRESS)
    options = parse(parser)
    if options.serve:
        serve(*options.serve)
        return
    results: dict[str, dict[int, list[Result]]] = {kind: {} for kind in options.only}
    for calls in options.calls * options.rounds:
        for kind, columns in results.items():
            columns.setdefault(calls, []).append(result := measure(kind, calls, options.seconds))
            print(f"{kind}, {calls} at once: {result}", file=sys.stderr)
    heads = [f"{calls:,} at once" for calls in options.calls]
    print("| Commands per second |", " | ".join(heads), "| Slowest write | CPU per command |")
    print("|---" * (len(heads) + 3) + "|")
    for kind, columns in results.items():
        rates = [f"{median_low(run.per_second for run in runs):,.0f}" for runs in columns.values()]
        longest = max(run.longest_seconds for runs in columns.values() for run in runs)
        cpu = median_low(run.cpu_seconds for run in columns[max(columns)])
        print(f"| {ROWS[kind]} |", " | ".join(rates), f"| {longest:.2f} s | {cpu * 1e6:.0f} µs |")


if __name__ == "__main__":
    main()
