"""Runs tests with and without a mutant, each time in a new sandbox."""

import json
import math
import os
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import pytest

from tests.changes.selection import find_tests
from tests.mutation.mutant import Mutant

# All processes in the sandbox die with `unshare`, which in turn dies with this process.
_SANDBOX: Final = (
    *("setpriv", "--pdeathsig=KILL", "unshare", "--mount", "--net", "--ipc", "--uts", "--pid"),
    *("--kill-child", "sh", str(Path(__file__).with_name("sandbox.sh"))),
)
_SANDBOX_FAILED: Final = 125
_PYTEST: Final = (
    *(sys.executable, "-m", "pytest", "-qx", "--tb=native", "-m", "not extended"),
    *("-ptests.mutation.plugin", "-ptests.mutation.no_shrinking"),
)


class BudgetSpentError(Exception):
    """The deadline has passed, and the tests have been stopped."""


@dataclass(frozen=True)
class Baseline:
    """What the tests of a file do without a mutant."""

    seconds: float
    selected: int
    lines: dict[str, list[int]]  # that each passing test has executed

    def tests_of(self, mutant: Mutant) -> list[str]:
        if not any(self.lines.values()):
            return list(self.lines)  # The file can only have run in other processes.
        return [test for test, lines in self.lines.items() if set(lines) & set(mutant.lines)]


class Trials:
    """Tries mutants until a deadline. Exits if the sandbox or the unchanged code fails."""

    def __init__(self, scratch: Path, deadline: float, test_seconds: float) -> None:
        self._scratch = scratch
        self._kept = scratch / "kept"
        self._deadline = deadline
        self._test_seconds = test_seconds
        self._kept.mkdir()
        (scratch / "tmp").mkdir()
        scratch.chmod(0o755)  # Some tests run programs as another user.
        if (check := self._run(["true"])).returncode:
            sys.exit(f"cannot create the sandbox, which requires root: {check.stdout}")

    def baseline(self, path: Path) -> Baseline:
        """Run the closest test file without a mutant, and then other tests while time remains."""
        if not (tests := find_tests(path)):
            return Baseline(0, 0, {})
        record = self._kept / "baseline.json"
        options = [
            f"--baseline-of={path}",
            f"--baseline-seconds={self._test_seconds}",
            f"--baseline-output={record}",
        ]
        start = time.monotonic()
        done = self._run([*_PYTEST, *options, *map(str, tests)])
        if done.returncode not in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
            sys.exit(f"{done.stdout}\nthe tests of {path} fail without a mutant")
        return Baseline(time.monotonic() - start, **json.loads(record.read_text()))

    def outcome(self, mutant: Mutant, baseline: Baseline) -> str:
        if not (tests := baseline.tests_of(mutant)):
            return "not reached"
        # As arguments, IDs that differ between runs would make pytest fail.
        chosen = self._kept / "tests.json"
        chosen.write_text(json.dumps(tests))
        files = dict.fromkeys(test.partition("::")[0] for test in tests)
        command = [*_PYTEST, f"--only-tests={chosen}", *files]
        try:
            status = self._run(command, mutant, patience=10 + 1.5 * baseline.seconds).returncode
        except subprocess.TimeoutExpired:
            return "timed out"
        if status == pytest.ExitCode.NO_TESTS_COLLECTED:
            return "not reached"
        return "caught" if status else "survived"

    def _run(
        self, command: list[str], mutant: Mutant | None = None, patience: float = math.inf
    ) -> subprocess.CompletedProcess[str]:
        left = self._deadline - time.monotonic()
        variables = {
            "CI": "",  # Tests may be skipped.
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONPYCACHEPREFIX": str(self._kept / "bytecode"),
        }
        try:
            done = subprocess.run(
                [*_SANDBOX, self._scratch, mutant.path if mutant else "", *command],
                input=mutant.source() if mutant else "",
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                encoding="utf-8",
                errors="replace",
                env=os.environ | variables,
                timeout=min(left, patience),
                process_group=0,  # A mutant may signal its whole group.
            )
        except subprocess.TimeoutExpired:
            if left <= patience:
                raise BudgetSpentError from None
            raise
        if done.returncode == _SANDBOX_FAILED:
            sys.exit(f"cannot create the sandbox: {done.stdout}")
        return done
