"""Measures the CPU time per request without the audit log, with it, and with every write audited.

Three single members run side by side and are loaded in turn, in many short rounds, so that changes
in the machine's speed affect all of them alike.
"""

import argparse
import statistics
import time
from contextlib import ExitStack
from typing import Final

from scripts.bench import v3
from scripts.bench.load import close, run_part
from scripts.bench.members import address, running_cluster
from scripts.bench.options import parse, positive
from scripts.bench.workloads import some_keys
from scripts.harness.processes import COMMAND, Member

SETTINGS: Final = {
    "off": [],
    "default": ["--audit-log"],
    "every write": ["--audit-log", "--audit-write-prefixes=*"],
}
LOADS: Final = {"put": v3.put(v3.MANY), "get": v3.get(v3.MANY), "sequential put": v3.put()}
ROUND_SECONDS: Final = 0.1
KEYS: Final = 1000


def main() -> None:
    """Print each load's median CPU time per request, and its median ratio to the first setting."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=positive, default=100)
    options = parse(parser)
    with ExitStack() as stack:
        members = [
            stack.enter_context(running_cluster([*COMMAND, *flags])).members[0]
            for flags in SETTINGS.values()
        ]
        for load, create in LOADS.items():
            clients = [create(address(member), some_keys(KEYS), {}) for member in members]
            costs: list[list[float]] = [[] for _ in members]
            for _ in range(options.rounds):
                for member, client, measured in zip(members, clients, costs, strict=True):
                    cpu, answers = cpu_seconds(member), client.answers
                    run_part([client], ROUND_SECONDS)
                    measured.append((cpu_seconds(member) - cpu) / (client.answers - answers))
            close(clients)
            for setting, measured in zip(SETTINGS, costs, strict=True):
                ratio = statistics.median(a / b for a, b in zip(measured, costs[0], strict=True))
                cost = statistics.median(measured) * 1e6
                print(f"{load}, {setting}: {cost:.1f} µs of CPU time, {ratio - 1:+.1%}")


def cpu_seconds(member: Member) -> float:
    """Return the CPU time of all threads of a member, which /proc has only in steps of 10 ms."""
    assert member.process is not None
    # The ID that clock_getcpuclockid(3) returns on Linux
    return time.clock_gettime(~member.process.pid << 3 | 2)


if __name__ == "__main__":
    main()
