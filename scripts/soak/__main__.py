"""Tests a cluster of real members with real faults.

The members run in network namespaces, with the settings of `pyetcd init`. Each round injects faults
while clients send requests, and then checks the responses. The output has a line for each round,
and a summary. The exit code is 1 if a check has failed; then the last lines say how to repeat the
round. See tests/faults.md.
"""

import argparse
import asyncio
import itertools
import os
import resource
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from pyetcd.version import IS_COMPILED
from scripts.harness.faketime import LIBFAKETIME
from scripts.soak import catalogue
from scripts.soak.coordination import go_contender
from scripts.soak.coordination.workload import Coordination
from scripts.soak.faults import Fault
from scripts.soak.members import FIRST_NODE, Cluster, Unhealthy
from scripts.soak.names import SMALL_STEPS
from scripts.soak.namespaces import CLIENTS, Network, why_not
from scripts.soak.rounds import ACKNOWLEDGED, Round, Totals, usage
from scripts.soak.upgrades import UPGRADE, use_last_release
from scripts.soak.v3_workloads import V3Keys, V3Locks
from scripts.soak.workloads import Queues, Registers, Writers

# Enough for both ends of 10,000 connections.
DESCRIPTORS: Final = 30_000
# The first measurement of memory. Everything that is loaded only once is loaded by then.
WARM_SECONDS: Final = 60.0
# The time in which a member notices that the clients of a round have disconnected.
DISCONNECT_SECONDS: Final = 0.3


def main() -> int:
    arguments = parse()
    if arguments.list:
        print("\n".join(fault.name for fault in catalogue.FAULTS))
        return 0
    reason = why_not()
    if arguments.small_steps:
        os.environ[SMALL_STEPS] = str(arguments.seed)
        if IS_COMPILED:
            reason = "compiled members have the usual steps; type: make faults SMALL_STEPS=1"
    if reason:
        print(f"soak: {reason}", file=sys.stderr)
        return 2
    if not LIBFAKETIME:
        print("soak: without libfaketime there are no clock faults (apt-get install libfaketime)")
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(DESCRIPTORS, hard), hard))
    directory = Path(tempfile.mkdtemp(prefix="soak-"))
    print(f"seed {arguments.seed}, {arguments.size} members, files in {directory}", flush=True)
    # Before this process loses its network
    go_program = go_contender.build(directory)
    # One more node, for `Cluster.guest`.
    network = Network([CLIENTS, *range(FIRST_NODE, FIRST_NODE + arguments.size + 1)])
    cluster = Cluster(directory, network, arguments.size, is_plain=arguments.plain)
    if UPGRADE in next(iter(plan(arguments))):
        use_last_release(cluster)
    try:
        totals = asyncio.run(soak(arguments, cluster, network, go_program))
    except KeyboardInterrupt, asyncio.CancelledError:
        shutil.rmtree(directory)
        return 130
    finally:
        cluster.close()
        network.close()
    if totals.problems:
        print(f"FAILED; files and logs are in {directory}")
        return 1
    shutil.rmtree(directory)
    return 0


def parse(argv: Sequence[str] | None = None) -> argparse.Namespace:
    """Return the options of the command line. Exit if they are wrong."""
    parser = argparse.ArgumentParser(prog="python -m scripts.soak", description=__doc__)
    parser.add_argument(
        "--seed", type=int, default=int(time.time()), help="determines all random choices"
    )
    parser.add_argument(
        "--seconds", type=float, default=600.0, help="start no round after this time"
    )
    parser.add_argument("--size", type=int, default=3, help="the number of members")
    parser.add_argument(
        "--short",
        action="store_true",
        help="run an upgrade, three important faults, and two at once",
    )
    names = [fault.name for fault in catalogue.FAULTS]
    parser.add_argument(
        "--fault",
        action="append",
        choices=names,
        metavar="NAME",
        help="run only this fault; can be repeated",
    )
    parser.add_argument("--mixed", action="store_true", help="inject all faults of --fault at once")
    parser.add_argument("--calm", action="store_true", help="inject no faults, for a comparison")
    parser.add_argument(
        "--small-steps", action="store_true", help="let members do all work in steps of 1 to 3"
    )
    parser.add_argument(
        "--plain",
        action="store_true",
        help="use IP addresses and passwords instead of the settings of pyetcd init",
    )
    parser.add_argument("--list", action="store_true", help="list all faults")
    return parser.parse_args(argv)


def plan(arguments: argparse.Namespace) -> Iterable[list[Fault]]:
    """Return the faults of each round."""
    if arguments.calm:
        return itertools.repeat([])
    if arguments.fault:
        faults = [catalogue.by_name(name) for name in arguments.fault]
        return [faults] if arguments.mixed else [[fault] for fault in faults]
    return catalogue.short(arguments.seed) if arguments.short else catalogue.draw(arguments.seed)


async def soak(
    arguments: argparse.Namespace, cluster: Cluster, network: Network, go_program: Path | None
) -> Totals:
    """Run rounds until the time is over or a round fails."""
    task = asyncio.current_task()
    assert task is not None, "no task"
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    totals = Totals()
    async with cluster.http:
        cluster.start()
        await cluster.recover()
        await cluster.enable_auth()
        # Not earlier, so that there is always a first round
        began = time.monotonic()
        warm = ""
        for number, faults in enumerate(plan(arguments), start=1):
            elapsed = time.monotonic() - began
            if elapsed > arguments.seconds or totals.problems:
                break
            if not warm and elapsed > WARM_SECONDS:
                warm = usage(cluster)
            await one_round(
                Round(cluster, network, arguments.seed, number, go_program), faults, totals
            )
    show(totals, time.monotonic() - began, warm, usage(cluster))
    return totals


async def one_round(round_: Round, faults: list[Fault], totals: Totals) -> None:
    """Run a round and print its result."""
    began, before = time.monotonic(), totals.counts[ACKNOWLEDGED]
    names = " + ".join(fault.name for fault in faults) or "calm"
    try:
        problems = await round_.run(faults, totals)
    except* Unhealthy as errors:
        problems = [str(error) for error in errors.exceptions]
    took = time.monotonic() - began
    writes = totals.counts[ACKNOWLEDGED] - before
    if not problems:
        await asyncio.sleep(DISCONNECT_SECONDS)
    now = usage(round_.scene.cluster)
    print(f"{round_.number:4} {names:40} {took:5.1f} s {writes:6} writes   {now}", flush=True)
    for note in round_.scene.notes:
        print(f"       {note}")
    for problem in problems:
        print(f"  WRONG {problem}")
    if problems:
        fault_flags = " ".join(f"--fault '{fault.name}'" for fault in faults) or "--calm"
        mixed = " --mixed" if len(faults) > 1 else ""
        mixed += " --small-steps" if SMALL_STEPS in os.environ else ""
        mixed += "" if round_.scene.cluster.deployment else " --plain"
        print(f"repeat: python -m scripts.soak --seed {round_.seed} {fault_flags}{mixed}")
    totals.problems += problems


def show(totals: Totals, seconds: float, warm: str, now: str) -> None:
    """Print the summary."""
    print(f"time                         {seconds:8.0f} s")
    wrong = totals.wrong
    results = {
        "acknowledged writes lost": wrong[Writers.name] + wrong[Queues.name],
        "stale quorum reads": wrong[Registers.name],
        "problems of v3 clients": wrong[V3Keys.name] + wrong[V3Locks.name],
        "problems of coordination": wrong[Coordination.name],
        "problems": len(totals.problems),
    }
    for what, number in {**totals.counts, **results}.items():
        print(f"{what:28} {number:8}")
    if warm:
        print(f"each member after {WARM_SECONDS:3.0f} s       {warm}")
        print(f"each member at the end       {now}")


if __name__ == "__main__":
    sys.exit(main())
