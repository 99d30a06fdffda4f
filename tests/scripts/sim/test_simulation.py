"""Simulated clusters pass all checks, and runs can be repeated."""

import os
import subprocess
import sys
from dataclasses import replace
from typing import Any

import pytest

from raft.sim import Options, Outcome, Verdict
from scripts.sim import Load, World, draw_world, parse, simulate_world
from scripts.sim.options import draw_bystanders

# Without troubles, and long enough for keys to expire.
QUIET = Options(1, snapshot_entries=0, fault_seconds=6, heal_seconds=30, think_us=50_000)
BUSY = Load(snapshot_count=20, auth_seconds=0.3, skew_seconds=1.0)


def passed(world: World) -> Outcome:
    """Run a world that must pass."""
    outcome = simulate_world(world)
    assert outcome.verdict is Verdict.PASSED, outcome.problem
    return outcome


@pytest.mark.slow
def test_world_without_failures_responds_to_every_request() -> None:
    counts = passed(World(QUIET, BUSY)).counts
    assert counts["requests done"] > 100
    assert counts["requests refused"] > 10
    assert counts["requests lost"] == counts["requests not answered"] == 0
    assert counts["events told"] > 20
    assert counts["changes of auth answered 200"] + counts["changes of auth answered 201"] > 5


@pytest.mark.slow
def test_members_are_added_and_removed() -> None:
    options = replace(QUIET, change_seconds=0.5, fault_seconds=12)
    counts = passed(World(options, Load())).counts
    assert counts["changes of members answered 201"] > 0
    assert counts["changes of members answered 204"] > 0
    assert counts["members retired"] > 0


@pytest.mark.slow
def test_world_with_all_kinds_of_failures_passes() -> None:
    options = replace(
        QUIET,
        loss=0.05,
        power_seconds=2.0,
        pause_seconds=3.0,
        partition_seconds=3.0,
        transfer_seconds=3.0,
        catch_up_entries=0,
    )
    counts = passed(World(options, replace(BUSY, jump_seconds=2.0))).counts
    assert counts["power cuts"] > 0
    assert counts["clock jumps"] > 0


@pytest.mark.slow
@pytest.mark.extended
def test_quiet_world_serves_v3_clients() -> None:
    load = Load(snapshot_count=20, watchers=0, v3_clients=4, auth_seconds=0.5)
    counts = passed(World(replace(QUIET, clients=0, fault_seconds=20), load)).counts
    assert counts["v3 requests answered"] > 500
    assert counts["v3 requests not answered"] < 20
    assert counts["v3 events received"] > 100
    assert counts["v3 progress notifications"] > 0
    assert counts["v3 leases ended"] > 5
    assert counts["v3 requests permitted"] > 20
    assert counts["v3 requests refused"] > 20
    assert counts["v3 watches refused"] > 5


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize(
    ("faults", "events"),
    [
        (
            {},
            [
                "clients disconnected",
                "responses interrupted",
                "snapshots complete",
                "lists complete",
            ],
        ),
        ({"stall_seconds": 40}, ["clients stalled for long"]),
        ({"outage_seconds": 2}, ["requests retried"]),
    ],
    ids=["short faults", "long stalls", "outages"],
)
def test_bad_clients_trigger_their_faults(faults: dict[str, Any], events: list[str]) -> None:
    options = replace(QUIET, seed=3, clients=0, fault_seconds=15, heal_seconds=90, think_us=200_000)
    load = Load(watchers=0, v3_clients=4, bad_clients=True, **faults)
    counts = passed(World(options, load)).counts
    assert [event for event in events if not counts[f"v3 {event}"]] == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(0, id="default budget", marks=pytest.mark.extended),
        pytest.param(1, id="small budget"),
        pytest.param(3, id="slow uploads", marks=pytest.mark.extended),
    ],
)
def test_bystanders_make_progress_despite_a_greedy_client(seed: int) -> None:
    counts = passed(draw_bystanders(seed)).counts
    assert counts["cycles of pressure"] >= 3
    assert counts["bystanders' events"] > 50
    assert counts["bystanders' lists"] > 10
    assert counts["bystanders' keep-alives"] > 30
    assert counts["bystanders' pings"] > 30
    assert bool(counts["bystanders' large writes"]) == (seed == 3)
    assert bool(counts["greedy streams ended by the member"]) == (seed == 1)


@pytest.mark.slow
@pytest.mark.extended
def test_trace_is_identical_in_another_process() -> None:
    shown = set()
    for hash_seed in ("1", "2"):
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
        command = [sys.executable, "-m", "scripts.sim", "2", "--quiet"]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
        assert done.stdout.startswith("seed 2: seed=2 ")
        shown.add(done.stdout)
    assert len(shown) == 1


@pytest.mark.slow
@pytest.mark.extended
def test_printing_does_not_change_the_trace() -> None:
    world = World(replace(QUIET, kill_seconds=1.0), BUSY)
    lines: list[str] = []
    assert simulate_world(world, lines.append).trace_hash == simulate_world(world).trace_hash
    assert any("client 0 asks" in line for line in lines)


@pytest.mark.parametrize("seed", range(20))
def test_printed_world_can_be_parsed(seed: int) -> None:
    assert parse(str(draw_world(seed))) == draw_world(seed)


@pytest.mark.parametrize("text", ["seed=1 wachters=3", "watchers=3", "seed=1 watchers=x"])
def test_invalid_world_is_refused(text: str) -> None:
    with pytest.raises(ValueError):
        parse(text)
