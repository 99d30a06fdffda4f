"""Runs the trials that have no saved result yet, and prints the table."""

import argparse
import sys
import tempfile
import time
from collections.abc import Iterator
from itertools import product
from multiprocessing.pool import ThreadPool
from pathlib import Path
from typing import Final

from scripts.bench.client_faults.libraries import BUILD, GO_DRIVER, LIBRARIES, Library
from scripts.bench.client_faults.report import Cell, render, violations
from scripts.bench.client_faults.trial import DISTURBED, Trial
from scripts.bench.options import etcd_program, positive
from scripts.harness import go_programs
from scripts.harness.bad_disk import HAS_STRACE
from scripts.harness.processes import COMMAND
from scripts.soak.namespaces import why_not

SERVERS: Final = ("pyetcd", "etcd", "etcd-v2")
# Between the starts of the first trials, which need most of their CPU time then
STAGGER_SECONDS: Final = 5.0
# How often a disturbed trial is repeated, with no other beside it. Other failures are not retried.
RETRIES: Final = 3


class CannotRun(Exception):
    """Something that the trials need is missing."""


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("the table of client libraries").add_argument
    add(
        "--clients",
        action="store_true",
        help="print only this table, and fail if it is incomplete or a write or event was lost",
    )
    add("--etcd-v2", type=etcd_program, metavar="PATH", help="etcd 3.4, for clients of the v2 API")
    add(
        "--libraries",
        nargs="+",
        choices=LIBRARIES,
        default=list(LIBRARIES),
        metavar="NAME",
        help="some of: %(choices)s",
    )
    add("--secure", action="store_true", help="use TLS and passwords")
    add("--rounds", type=positive, default=1, metavar="N", help="trials per fault and server")
    add("--jobs", type=positive, default=1, metavar="N", help="trials that run at the same time")
    add("--results", type=Path, metavar="DIR", help="save trials here, and skip those that it has")
    add("--servers", nargs="+", choices=SERVERS, default=SERVERS, help="run only their trials")
    add("--again", action="store_true", help="repeat the chosen trials even if they are saved")
    add("--report", action="store_true", help="only print the saved results")


def compare(faults: list[str], options: argparse.Namespace) -> bool:
    """Print the table, and return whether it is complete and correct. Raises CannotRun."""
    chosen = [LIBRARIES[name] for name in dict.fromkeys(options.libraries)]
    libraries = [library for library in chosen if library.can_be_secure or not options.secure]
    if not libraries:
        raise CannotRun("the chosen libraries do not work with --secure")
    with tempfile.TemporaryDirectory(prefix="failover-") as scratch:
        results = Path(options.results or scratch).resolve()
        trials = list(_plan(faults, libraries, results, options))
        if options.again and (repeated := _runnable(trials, options)):
            _prepare(libraries)
            # All at once, so that an interrupted repetition cannot mix old results with new ones.
            for trial in repeated:
                trial.discard()
        _complete(trials, libraries, options)
        cells = _cells(trials)
        missing = sum(not trial.outcomes() for trial in trials)
    print(render(cells), *violations(cells), sep="\n")
    if missing:
        print(f"- Incomplete: {missing} of {len(trials)} trials have failed or were not run")
    return not missing and not violations(cells)


def _cells(trials: list[Trial]) -> dict[tuple[str, str], Cell]:
    cells = {
        (trial.fault, name): Cell([], [], LIBRARIES[name].is_patient)
        for trial in trials
        for name in trial.libraries
    }
    for trial in trials:
        for name, outcome in trial.outcomes().items():
            cell = cells[trial.fault, name]
            (cell.pyetcd if trial.server == "pyetcd" else cell.etcd).append(outcome)
    return cells


def _plan(
    faults: list[str], libraries: list[Library], results: Path, options: argparse.Namespace
) -> Iterator[Trial]:
    """Yield all trials. The servers alternate, so that they meet the same load on the machine."""
    rounds = range(1, options.rounds + 1)
    commands = {
        "pyetcd": COMMAND,
        "etcd": [options.etcd] if options.etcd else [],
        "etcd-v2": [options.etcd_v2, "--enable-v2"] if options.etcd_v2 else [],
    }
    for number, fault, server in product(rounds, faults, SERVERS):
        if names := [library.name for library in libraries if server in ("pyetcd", library.rival)]:
            yield Trial(
                str(results), server, commands[server], fault, number, options.secure, names
            )


def _prepare(libraries: list[Library]) -> None:
    if reason := why_not():
        raise CannotRun(f"their setup {reason}")
    if missing := [library.name for library in libraries if not library.is_installed()]:
        raise CannotRun(f"`make drivers` has not installed {', '.join(missing)}")
    if any(GO_DRIVER in library.command for library in libraries):
        try:
            go_programs.build("driver", BUILD)
        except go_programs.CannotBuild as error:
            raise CannotRun(error) from error
    if not HAS_STRACE:
        raise CannotRun("strace is not installed")


def _runnable(trials: list[Trial], options: argparse.Namespace) -> list[Trial]:
    servers = () if options.report else options.servers
    return [trial for trial in trials if trial.command and trial.server in servers]


def _complete(trials: list[Trial], libraries: list[Library], options: argparse.Namespace) -> None:
    due = [trial for trial in _runnable(trials, options) if not trial.outcomes()]
    if not due:
        return
    _prepare(libraries)
    disturbed = _run(due, options.jobs)
    for _ in range(RETRIES):
        disturbed = _run(disturbed, jobs=1)


def _run(trials: list[Trial], jobs: int) -> list[Trial]:
    """Run the trials, and return those that were disturbed."""

    def run(position: int) -> tuple[Trial, int, str]:
        if position < jobs:
            time.sleep(position * STAGGER_SECONDS)
        return trials[position], *trials[position].run()

    disturbed = []
    # Unlike an executor, this pool does not wait for its threads after Ctrl-C.
    with ThreadPool(jobs) as pool:
        ended = pool.imap_unordered(run, range(len(trials)))
        for count, (trial, status, output) in enumerate(ended, start=1):
            result = {0: "done", DISTURBED: output.strip()}.get(status, f"failed\n{output}")
            print(f"[{count}/{len(trials)}] {trial.directory.name}: {result}", file=sys.stderr)
            if status == DISTURBED:
                disturbed.append(trial)
    return disturbed
