"""The command-line interface of the simulators that are built on `Simulation`."""

import argparse
import logging
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from raft.sim.series import parse_seed, run_series, seeds_from
from raft.sim.simulation import Outcome, Verdict
from raft.sim.world import Say


@dataclass(frozen=True, slots=True)
class Program[W]:
    """Describes a simulator to the command-line interface: how to run it and what to call it.

    W is the type of a run's options. Their string form must be enough to reproduce the run.
    """

    name: str
    description: str
    # The command for replaying a run. The seed is appended to it.
    replay: str
    # Generates the options for a seed.
    draw: Callable[[int], W]
    simulate: Callable[[W, Say | None], Outcome]
    # Loggers to silence, because errors are expected in a simulation.
    loggers: tuple[str, ...]
    # Alternatives to `draw`, keyed by the flag that selects them.
    others: Mapping[str, Callable[[int], W]] = field(default_factory=dict)

    def replay_command(self, seed: int) -> str:
        return f"{self.replay}{seed}"


def run[W](program: Program[W]) -> int:
    """Run the command line and return the exit code."""
    arguments = _parse(program)
    for name in program.loggers:
        logging.getLogger(name).addHandler(logging.NullHandler())
    if kind := arguments.kind:
        program = replace(program, draw=program.others[kind], replay=f"{program.name} --{kind} ")
    if arguments.seed is not None:
        return _replay(program, arguments.seed, verbose=not arguments.quiet)
    return _run_many(program, seeds_from(arguments.first, arguments.seeds), arguments.seconds)


class _Arguments(argparse.Namespace):
    seed: int | None
    quiet: bool
    seeds: int
    first: int
    seconds: float
    kind: str


def _parse[W](program: Program[W]) -> _Arguments:
    parser = argparse.ArgumentParser(prog=program.name, description=program.description)
    parser.add_argument(
        "seed", nargs="?", type=parse_seed, help="replay this seed and show each event"
    )
    parser.add_argument("--quiet", action="store_true", help="show only the result of the replay")
    parser.add_argument(
        "--seeds", type=int, default=0, help="number of runs; 0 (default) has no limit"
    )
    parser.add_argument(
        "--first", type=parse_seed, default=1, help="first seed: a number or a commit's hash"
    )
    parser.add_argument(
        "--seconds", type=float, default=0, help="stop after this time; 0 never stops"
    )
    parser.set_defaults(kind="")
    for kind, draw in program.others.items():
        summary = (draw.__doc__ or "").partition("\n")[0].removeprefix("Return ").rstrip(".")
        parser.add_argument(
            f"--{kind}", dest="kind", action="store_const", const=kind, help=summary
        )
    return parser.parse_args(namespace=_Arguments())


def _simulate[W](program: Program[W], say: Say | None, seed: int) -> Outcome:
    world = program.draw(seed)
    print(f"seed {seed}: {world}", flush=True)
    return program.simulate(world, say)


def _replay[W](program: Program[W], seed: int, *, verbose: bool) -> int:
    outcome = _simulate(program, print if verbose else None, seed)
    _report(program, seed, outcome)
    _show_counts(outcome.counts)
    return outcome.verdict


def _run_many[W](program: Program[W], seeds: Iterable[int], seconds: float) -> int:
    cpu_began = time.process_time()
    simulated, steps, passed = 0.0, 0, 0
    counts: Counter[str] = Counter()
    simulate = partial(_simulate, program, None)
    for seed, outcome in run_series(seeds, simulate, program.replay_command, seconds):
        if outcome.verdict is not Verdict.PASSED:
            _report(program, seed, outcome)
            return outcome.verdict
        simulated += outcome.simulated_seconds
        steps += outcome.steps
        counts += outcome.counts
        passed += 1
    minutes = (time.process_time() - cpu_began) / 60
    _show_counts(counts)
    print(
        f"{passed} seeds passed: {simulated:.0f} cluster-seconds, {steps} checked steps; "
        f"{simulated / minutes:.0f} cluster-seconds per CPU-minute"
    )
    return 0


def _report[W](program: Program[W], seed: int, outcome: Outcome) -> None:
    print(f"seed {seed}: {outcome.verdict.name} {outcome.problem}".rstrip())
    print(f"after {outcome.simulated_seconds:.3f} s, trace {outcome.trace_hash}")
    if outcome.verdict is not Verdict.PASSED:
        print(f"replay: {program.replay_command(seed)}")


def _show_counts(counts: Counter[str]) -> None:
    for what, count in sorted(counts.items()):
        print(f"{count:9} {what}")
