"""Runs that have failed before pass, and a replay command repeats the run that has failed."""

import runpy
import sys
from functools import partial
from pathlib import Path

import pytest

from tests.simulations.isolation import find_problem
from tests.simulations.runner import SEEDS_FILE
from tests.simulations.simulators import SIMULATORS

pytestmark = pytest.mark.slow


def listed_runs() -> list[object]:
    runs = []
    for line in (Path(__file__).parents[2] / SEEDS_FILE).read_text().splitlines():
        text, _, comment = line.partition("#")
        if run := text.split(maxsplit=1):
            marks = [pytest.mark.extended] if comment.startswith(" extended:") else []
            runs.append(pytest.param(*run, id=f"{run[0]} {run[1].split()[0]}", marks=marks))
    return runs


@pytest.mark.parametrize(("name", "run"), listed_runs())
def test_run_that_has_failed_before_passes(name: str, run: str) -> None:
    SIMULATORS[name].check(run)


# The first function that knows the parameters of a run, and how to get them from its arguments
LIVES = "tests.pyetcd.backup.archive"
STARTS = {
    "raft.sim.simulation.limits_of": lambda options: options,
    "scripts.sim.links.check": lambda case, seed: (str(case), case.chaos_seed, seed),
    "scripts.sim.bootstrap.faults.Site": lambda _directory, *parameters: parameters,
    "scripts.sim.bootstrap.disasters.DisasterSite": lambda _, *parameters: ("forks", *parameters),
    f"{LIVES}.years.Years.run": lambda life, rounds: ("years", life.rng.random(), rounds),
    f"{LIVES}.recoveries.Recoveries.run": lambda life, rounds: (life.rng.random(), rounds),
}


def execute(command: str) -> None:
    _python, _flag, *sys.argv = command.split()
    runpy.run_module(sys.argv[0], run_name="__main__")


@pytest.mark.filterwarnings("ignore:.* found in sys.modules")
@pytest.mark.parametrize("name", SIMULATORS)
def test_replay_command_starts_the_run_that_has_failed(name: str, monkeypatch) -> None:
    for start, parameters in STARTS.items():
        monkeypatch.setattr(
            start, lambda *given, parameters=parameters: sys.exit(f"began {parameters(*given)}")
        )
    simulator, seed = SIMULATORS[name], 8812
    failed = find_problem(partial(simulator.check, simulator.describe(seed)), 60)
    replayed = find_problem(partial(execute, simulator.replay_command(seed)), 60)
    assert failed.splitlines()[-1].startswith("SystemExit: began ")
    assert replayed.splitlines()[-1] == failed.splitlines()[-1]
