"""The rows that reuse the bystander simulation, the greedy-client tests and `large_lists`."""

import json
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final

from scripts.bench import large_lists
from scripts.bench.fairness import LARGE, Target
from scripts.harness import greedy_clients as greedy
from scripts.scoreboard.meter import Meter, Scenario
from scripts.scoreboard.score import Score

SMALL_BUDGET: Final = f"--quota-connection-bytes={8 << 20}"
LIST_MEGABYTES: Final = 40
PROBE_SECONDS: Final = 0.1


def simulation(seed: int, meter: Meter) -> None:
    command = [sys.executable, "-P", str(Path(__file__).with_name("simulation.py")), str(seed)]
    environment = os.environ | {"PYTHONPATH": str(meter.source)}
    output = subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=True).stdout
    meter.score = Score(**json.loads(output), is_virtual=True)


def greedy_writers(quota: int, meter: Meter) -> None:
    """Run the check, and read a small key while each greedy client is at work."""
    work = greedy.GreedyClient.__call__

    def work_beside_reader(client: greedy.GreedyClient) -> None:
        with ThreadPoolExecutor(1) as pool:
            working = pool.submit(work, client)
            while not working.done():
                with meter.timing("read"):
                    response = greedy.call(client._member, "kv/range", {"key": greedy.text(b"x")})
                if "header" not in response:
                    meter.score.errors.append(f"read: {response['message']}")
                time.sleep(PROBE_SECONDS)
        working.result()

    meter.patch.setattr(greedy.GreedyClient, "__call__", work_beside_reader)
    greedy.check_survival(meter.directory, meter.patch, quota, 0)


def stalled_readers(flags: list[str], meter: Meter) -> None:
    call = greedy.Program.call

    def timed_call(program: greedy.Program, name: str, *arguments: Any) -> Any:
        with meter.timing(name.lower()):
            return call(program, name, *arguments)

    meter.patch.setattr(greedy.Program, "call", timed_call)
    greedy.check_bystanders(meter.directory, meter.patch, flags)


def simultaneous_lists(flags: list[str], meter: Meter) -> None:
    with meter.member(*flags) as member:
        target = Target(member, 0)
        for number in range(LIST_MEGABYTES):
            target.call("KV.Put", b"k/%d" % number, LARGE)
        large_lists.added_memory(target)
        meter.score.add_delay("event", large_lists.event_delay(target, meter.clock))


ROWS: Final[dict[str, Scenario]] = {
    "simulation, default budget": partial(simulation, 0),
    "simulation, 4 MiB budget": partial(simulation, 1),
    "simulation, 16 MiB budget": partial(simulation, 2),
    "greedy writers, small quota": partial(greedy_writers, 8 << 20),
    "greedy writers, default quota": partial(greedy_writers, 2 << 30),
    "stalled readers, small budget": partial(stalled_readers, [SMALL_BUDGET]),
    "stalled readers, default budget": partial(stalled_readers, []),
    "large lists, small budget": partial(simultaneous_lists, [SMALL_BUDGET]),
    "large lists, default budget": partial(simultaneous_lists, []),
}
