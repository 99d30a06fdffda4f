"""Runs a check in a child process, so that it can neither stop nor influence the next one."""

import faulthandler
import multiprocessing
import os
import signal
import tempfile
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Final

_FORK: Final = multiprocessing.get_context("fork")
_REPORT: Final = "problem.txt"


def find_problem(check: Callable[[], object], timeout_seconds: float) -> str:
    """Return how `check` has failed, crashed or hung, or "" if it has returned."""
    with tempfile.TemporaryDirectory() as directory:
        report = Path(directory, _REPORT)
        report.touch()
        child = _FORK.Process(target=_run, args=(check, timeout_seconds, report))
        # Ctrl-C must not interrupt the start. The child never receives it, and is killed instead.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
        child.start()
        try:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
            child.join()
        finally:
            child.kill()
            child.join()
        problem = report.read_text().rstrip()
    return problem or (f"the process exited with {child.exitcode}" if child.exitcode else "")


def _run(check: Callable[[], object], timeout_seconds: float, report: Path) -> None:
    # So that the parent deletes the files of a run that is killed
    tempfile.tempdir = os.fspath(report.parent)
    with report.open("w", errors="backslashreplace") as file:
        faulthandler.enable(file)
        # Unlike an exception from a signal handler, the code under test cannot swallow this.
        faulthandler.dump_traceback_later(timeout_seconds, exit=True, file=file)
        try:
            check()
        except BaseException:
            traceback.print_exc(file=file)
        faulthandler.cancel_dump_traceback_later()
