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
from scripts.bench.client_faults.report import Cell, render, unexplained
from scripts.bench.client_faults.trial import Trial
from scripts.bench.options import etcd_program, positive
from scripts.harness import go_programs
from scripts.harness.bad_disk import HAS_STRACE
from scripts.harness.processes import COMMAND
from scripts.soak.namespaces import why_not

SERVERS: Final = ("pyetcd", "etcd", "etcd-v2")
# Between the starts of the first trials, which need most of their CPU time then
STAGGER_SECONDS: Final = 5.0


class CannotRun(Exception):
    """Something that the trials need is missing."""


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("the table of client libraries").add_argument
    add(
        "--clients",
        action="store_true",
        help="print only this table, and exit with 1 if it is incomplete or a cell is worse",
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
    """Print the table, and return whether it is complete and acceptable. Raises CannotRun."""
    chosen = [LIBRARIES[name] for name in dict.fromkeys(options.libraries)]
    libraries = [library for library in chosen if library.can_be_secure or not options.secure]
    if not libraries:
        raise CannotRun("the chosen libraries do not work with --secure")
    with tempfile.TemporaryDirectory(prefix="failover-") as scratch:
        results = Path(options.results or scratch).resolve()
        trials = list(_plan(faults, libraries, results, options))
        due = [
            trial
            for trial in trials
            if trial.command and trial.server in options.servers
            if options.again or not trial.outcomes()
        ]
        if due and not options.report:
            _prepare(libraries)
            _run(due, options.jobs)
        cells = {
            (fault, library.name): Cell([], [], library.is_patient)
            for fault in faults
            for library in libraries
        }
        for trial in trials:
            for name, outcome in trial.outcomes().items():
                cell = cells[trial.fault, name]
                (cell.pyetcd if trial.server == "pyetcd" else cell.etcd).append(outcome)
        missing = sum(not trial.outcomes() for trial in trials)
    print(render(cells))
    if missing:
        print(f"- Incomplete: {missing} of {len(trials)} trials have failed or were not run")
    return not missing and not unexplained(cells)


def _plan(
    faults: list[str], libraries: list[Library], results: Path, options: argparse.Namespace
) -> Iterator[Trial]:
    """Yield all trials. The servers alternate, so that they meet the same load on the machine."""
    commands = {
        "pyetcd": COMMAND,
        "etcd": [options.etcd] if options.etcd else [],
        "etcd-v2": [options.etcd_v2, "--enable-v2"] if options.etcd_v2 else [],
    }
    for number, fault, server in product(range(1, options.rounds + 1), faults, SERVERS):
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


def _run(trials: list[Trial], jobs: int) -> None:
    # All of them first, so that an interrupted repetition cannot mix old results with new ones.
    for trial in trials:
        trial.discard()

    def run(position: int) -> str:
        if position < jobs:
            time.sleep(position * STAGGER_SECONDS)
        return trials[position].run()

    # Unlike an executor, this pool does not wait for its threads after Ctrl-C.
    with ThreadPool(jobs) as pool:
        for count, line in enumerate(pool.imap_unordered(run, range(len(trials))), start=1):
            print(f"[{count}/{len(trials)}] {line}", file=sys.stderr)
