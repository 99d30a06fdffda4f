"""A pytest plugin that tries mutants against the collected tests instead of just running them.

The tests first run unchanged, to record the lines that each one executes. Each mutant then gets a
forked process, which replaces the code of the loaded functions and runs the tests of that line.
"""

import gc
import os
import pickle
import resource
import select
import signal
import tempfile
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from importlib import import_module
from itertools import groupby
from pathlib import Path
from types import CodeType, FunctionType
from typing import BinaryIO, Final, NamedTuple

import pytest
from _pytest.runner import runtestprotocol
from coverage import Coverage

from tests.mutants.catches import Catches
from tests.mutants.operators import Mutant

_MEMORY_LIMIT: Final = 4 << 30  # A mutant may allocate without end.


class _Failure(NamedTuple):
    test: int
    seconds: float
    is_hang: bool


class Runner:
    """Prints the mutants that no test notices, and counts the outcomes."""

    def __init__(self, mutants: list[Mutant], seconds: float, record: Catches | None) -> None:
        self.outcomes: Counter[str] = Counter()
        self._known_catches = record
        self._mutants = mutants
        self._seconds = seconds
        self._tests: list[pytest.Item] = []
        self._durations: dict[int, float] = {}
        self._tests_of_line: dict[tuple[str, int], set[int]] = {}
        self._functions: dict[tuple[str, str, int], list[FunctionType]] = defaultdict(list)
        self._catches: Counter[tuple[str, int]] = Counter()

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        """Replace pytest's loop over the tests."""
        if session.testsfailed or not session.items:
            return True
        self._tests = session.items
        self._find_functions()
        with _forked(self._record) as output:
            self._durations, self._tests_of_line = pickle.load(output)
        for number, test in enumerate(self._tests):
            if number not in self._durations:
                print(f"left out, because it fails or is skipped without a mutant: {test.nodeid}")
        for path, mutants in groupby(self._mutants, lambda mutant: mutant.path):
            outcomes: Counter[str] = Counter()
            for mutant in mutants:
                outcome = self._try(mutant)
                outcomes[outcome] += 1
                if outcome != "caught":
                    print(f"{outcome}: {mutant}", flush=True)
            print(f"{path}: {summary(outcomes)}", flush=True)
            self.outcomes += outcomes
        return True

    def _find_functions(self) -> None:
        for path in {mutant.path for mutant in self._mutants}:
            import_module(path.removesuffix(".py").removesuffix("/__init__").replace("/", "."))
        gc.unfreeze()
        for function in gc.get_objects():
            if type(function) is FunctionType:
                self._functions[_identity(function.__code__)].append(function)
        gc.freeze()

    def _record(self, output: BinaryIO) -> None:
        """Report the duration of each passing test, and the tests of each line."""
        paths = {mutant.path for mutant in self._mutants}
        coverage = Coverage(data_file=None, config_file=False, include=list(paths))
        coverage.set_option("run:disable_warnings", ["no-data-collected"])
        durations = {}
        with coverage.collect():
            for number, following in enumerate([*self._tests[1:], None]):
                coverage.switch_context(str(number))
                reports = runtestprotocol(self._tests[number], log=False, nextitem=following)
                if all(report.passed for report in reports):
                    durations[number] = sum(report.duration for report in reports)
        tests_of_line = {
            (path, line): {int(context) for context in contexts if context} & durations.keys()
            for path in paths
            for line, contexts in coverage.get_data()
            .contexts_by_lineno(os.path.abspath(path))
            .items()
        }
        pickle.dump((durations, tests_of_line), output)

    def _try(self, mutant: Mutant) -> str:
        chosen = self._choose_tests(mutant)
        if not chosen:
            return "not run"
        failure = self._first_failure(chosen, mutant)
        if failure is None:
            return "survived"
        culprit = failure.test
        is_slow = failure.seconds > 1 + 2 * self._durations[culprit]
        if is_slow and not self._is_to_blame(mutant, failure):
            return "timed out"
        if not self._catches[mutant.path, culprit] and self._first_failure([culprit]) is not None:
            del self._durations[culprit]  # It depends on the tests before it, or is flaky.
            return self._try(mutant)
        self._catches[mutant.path, culprit] += 1
        if self._known_catches is not None:
            self._known_catches.add(mutant, self._tests[culprit].path)
        return "caught"

    def _is_to_blame(self, mutant: Mutant, failure: _Failure) -> bool:
        """Return whether a slow failure is due to the mutant, and not to a busy machine."""
        start = time.monotonic()
        if self._first_failure([failure.test]) is not None:
            return False
        if time.monotonic() - start < failure.seconds / 3:
            return True
        # The original is slow too, perhaps because of a shared fixture, so a hang proves nothing.
        again = self._first_failure([failure.test], mutant)
        return again is not None and not again.is_hang

    def _choose_tests(self, mutant: Mutant) -> list[int]:
        """Return the tests of the mutant's line that fit into the time, the likeliest first."""
        source = Path(mutant.path)
        candidates = {
            number
            for line in mutant.lines
            for number in self._tests_of_line.get((mutant.path, line), ())
            if number in self._durations
        }

        # One case of each test finds more than all cases of one test.
        samples = {self._tests[number].location[:2]: number for number in sorted(candidates)}

        def rank(number: int) -> tuple[bool, bool, bool, bool, float]:
            test = self._tests[number].path
            return (
                not self._catches[mutant.path, number],
                samples[self._tests[number].location[:2]] != number,
                source.stem not in test.stem,
                str(source.parent) not in str(test.parent),
                self._durations[number],
            )

        chosen, seconds = [], 0.0
        for number in sorted(candidates, key=rank):
            if seconds < self._seconds:
                chosen.append(number)
                seconds += self._durations[number]
        return chosen

    def _first_failure(self, numbers: list[int], mutant: Mutant | None = None) -> _Failure | None:
        """Return the first of the tests that fails, crashes or hangs."""

        def run(output: BinaryIO) -> None:
            resource.setrlimit(resource.RLIMIT_DATA, (_MEMORY_LIMIT, _MEMORY_LIMIT))
            if mutant is not None:
                self._install(mutant.compile())
            os.chdir(tempfile.gettempdir())  # A mutant may write files to the wrong directory.
            output.write(b".")
            output.flush()
            tests = [self._tests[number] for number in numbers]
            for test, following in zip(tests, [*tests[1:], None], strict=True):
                if any(report.failed for report in runtestprotocol(test, False, following)):
                    return
                output.write(b".")
                output.flush()

        with _forked(run) as output:
            if not os.read(output.fileno(), 1):
                pytest.exit(f"cannot install the mutant {mutant}")
            for number in numbers:
                patience = 5 + 3 * self._durations[number]
                start = time.monotonic()
                is_ready = select.select([output], [], [], patience)[0]
                if not is_ready or not os.read(output.fileno(), 1):
                    return _Failure(number, time.monotonic() - start, is_hang=not is_ready)
        return None

    def _install(self, code: CodeType) -> None:
        for function in self._functions.get(_identity(code), ()):
            with suppress(ValueError):  # A closure that lost a variable is created anew.
                function.__code__ = code
        for constant in code.co_consts:
            if isinstance(constant, CodeType):
                self._install(constant)


def summary(outcomes: Counter[str]) -> str:
    return ", ".join(f"{count} {outcome}" for outcome, count in outcomes.most_common())


def _identity(code: CodeType) -> tuple[str, str, int]:
    return os.path.abspath(code.co_filename), code.co_qualname, code.co_firstlineno


@contextmanager
def _forked(work: Callable[[BinaryIO], None]) -> Iterator[BinaryIO]:
    """Run `work` in a child and yield its output. Then remove its processes and temporary files."""
    reading, writing = os.pipe()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as scratch:
        if (child := os.fork()) == 0:
            try:
                os.setpgid(0, 0)  # Not a new session, for which Linux would ignore `nice`.
                tempfile.tempdir = scratch
                with open(writing, "wb") as output:
                    work(output)
            except Exception:
                traceback.print_exc()
            finally:
                os._exit(0)
        os.close(writing)
        try:
            with open(reading, "rb") as output:
                yield output
        finally:
            for kill in (os.killpg, os.kill):
                with suppress(ProcessLookupError, PermissionError):
                    kill(child, signal.SIGKILL)
            os.waitpid(child, 0)
