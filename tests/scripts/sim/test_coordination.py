"""Locks, leases and watches keep their promises in the simulation, whose runs can be repeated."""

import os
import subprocess
import sys
from dataclasses import replace

import pytest

from pyetcd.protocol.messages.kv import Event, EventType, KeyValue
from raft.sim import Options, Outcome, Unsafe, Verdict, World
from scripts.sim.coordination import Scenario, Workload, draw_scenario, parse, simulate_scenario
from scripts.sim.coordination.exclusion import Exclusion, Hold, Mode
from scripts.sim.coordination.record import Record

QUIET = Options(2, fault_seconds=15, snapshot_entries=0, clients=0)
EVERYONE = Workload(
    callers=2,
    programs=2,
    takes_locks=True,
    keeps_leases=True,
    watches=True,
    writes=True,
    proxied=1,
    balanced=2,
)


def passed(scenario: Scenario) -> Outcome:
    outcome = simulate_scenario(scenario)
    assert outcome.verdict is Verdict.PASSED, f"{scenario}: {outcome.problem}"
    return outcome


def shortened(seed: int) -> Scenario:
    scenario = draw_scenario(seed)
    return replace(scenario, options=replace(scenario.options, fault_seconds=3))


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [3, *range(5, 10)], ids=["stalls", "locks", "services", "routes", "leases", "watches"]
)
def test_short_run_violates_no_guarantee(seed: int) -> None:
    passed(shortened(seed))


@pytest.mark.slow
@pytest.mark.extended
def test_run_without_faults_uses_every_recipe_and_loses_no_lease() -> None:
    counts = passed(Scenario(QUIET, EVERYONE)).counts
    expected = [
        *("exclusive locks acquired", "read locks acquired", "semaphore locks shared"),
        *("Lock.Lock calls succeeded", "Election.Campaign calls succeeded"),
        *("service calls retried", "service calls repeated by the holder"),
        *("tasks cancelled once", "tasks cancelled repeatedly", "locks failed with TimeoutError"),
        *("fenced writes accepted", "leases kept", "keys registered"),
        *("events received", "leaders observed", "changes mapped"),
        *("writes acknowledged", "HTTP/2 connections rejected"),
    ]
    assert [event for event in expected if not counts[event]] == []
    assert counts["leases and locks lost in outages"] == counts["locks failed with LeaseLost"] == 0


@pytest.mark.slow
@pytest.mark.extended
def test_trace_is_the_same_in_another_process_that_prints_it() -> None:
    scenario = shortened(5)
    program = (
        "from scripts.sim.coordination import parse, simulate_scenario;"
        f"print(simulate_scenario(parse('{scenario}'), print).trace_hash)"
    )
    environment = {**os.environ, "PYTHONHASHSEED": "1"}
    done = subprocess.run(
        [sys.executable, "-c", program], env=environment, capture_output=True, text=True, check=True
    )
    assert done.stdout.splitlines()[-1] == passed(scenario).trace_hash


@pytest.mark.parametrize("seed", range(5))
def test_printed_scenario_can_be_parsed(seed: int) -> None:
    assert parse(str(draw_scenario(seed))) == draw_scenario(seed)


def acquire_in_reverse_order(first: Mode, second: Mode) -> None:
    """Let a client acquire and release a lock before an older candidate acquires it."""
    world = World(QUIET)
    record = Record(world)
    for key, revision in ((b"red/old", 2), (b"red/new", 3)):
        record.take([Event(EventType.PUT, KeyValue(key, revision, revision, 1))])
    exclusion, holder = Exclusion(world, record), "new"
    exclusion.add(Hold("new", first, b"red/new", 3, lambda: holder == "new"))
    holder = "old"
    exclusion.add(Hold("old", second, b"red/old", 2, lambda: holder == "old"))


@pytest.mark.parametrize(
    ("first", "second"),
    [(Mode.EXCLUSIVE, Mode.EXCLUSIVE), (Mode.EXCLUSIVE, Mode.READ), (Mode.READ, Mode.EXCLUSIVE)],
)
def test_decreasing_token_is_a_violation(first: Mode, second: Mode) -> None:
    with pytest.raises(Unsafe, match="tokens are out of order"):
        acquire_in_reverse_order(first, second)
