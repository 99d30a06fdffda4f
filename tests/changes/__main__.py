"""Run all tests of the changed packages and the other quick ones, and print unexecuted changes.

Any other arguments are passed to pytest.
"""

import argparse
import ast
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from coverage import Coverage

from tests.changes.difference import added_lines, branch_point, changed_files
from tests.changes.selection import find_tests

Lines = dict[Path, set[int]]


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.changes", description=__doc__)
    parser.add_argument(
        "--since", metavar="COMMIT", help="default: where this branch has left main"
    )
    options, arguments = parser.parse_known_args()
    nearby: list[str] = []
    untested: list[Path] = []
    lines: Lines = {}
    if since := options.since or branch_point():
        selected = {path: find_tests(path) for path in sorted(changed_files(since))}
        nearby = sorted({str(test) for tests in selected.values() for test in tests})
        untested = [path for path, tests in selected.items() if not tests and path.exists()]
        lines = {
            path: added
            for path, added in added_lines(since).items()
            if path.parts[0] in ("raft", "pyetcd") and path.suffix == ".py"
        }
    else:
        print("Without a git history, the changes are unknown, so no slow tests run.")
    if nearby:
        print(
            f"Running the quick and slow tests of your changes, in {len(nearby)} files", flush=True
        )
        # The slow tests of one file may share an address.
        lines = run_tests([*arguments, "--dist=loadfile", "-m", "not extended", *nearby], lines)
    print(f"Running the {'other ' if nearby else ''}quick tests", flush=True)
    ignored = [f"--ignore={test}" for test in nearby]
    lines = run_tests([*arguments, "--dist=worksteal", "-m", "not slow", *ignored], lines)
    if untested:
        print("Changed files for which no tests were found:", *untested, sep="\n")
    if lines:
        print("Changed lines that no test has executed, except perhaps in a subprocess:")
    for path, numbers in lines.items():
        source = path.read_text().split("\n")
        for number in sorted(numbers):
            print(f"{path}:{number}: {source[number - 1].strip()}")


def run_tests(arguments: list[str], lines: Lines) -> Lines:
    """Run pytest, and return those of the lines that it has not executed. Exits if a test fails."""
    with tempfile.TemporaryDirectory() as directory:
        data_file = f"{directory}/lines"
        # Recording slows the tests down, so it ends once every line has been seen.
        plugins = ["-p", "tests.changes.recorder"] if lines else []
        record = os.pathsep.join([data_file, *(str(path.resolve()) for path in lines)])
        command = [sys.executable, "-m", "pytest", *plugins, *arguments]
        status = subprocess.call(command, env=os.environ | {"RECORD_LINES": record})
        if status not in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
            sys.exit(status)
        coverage = Coverage(data_file)
        coverage.combine()
        return {path: left for path in lines if (left := lines[path] & unexecuted(coverage, path))}


def unexecuted(coverage: Coverage, path: Path) -> set[int]:
    """Return all lines of the statements that have not run; coverage.py names only the first."""
    missing = set(coverage.analysis2(str(path))[3])
    return missing.union(
        *(
            range(node.lineno, (node.end_lineno or node.lineno) + 1)
            for node in ast.walk(ast.parse(path.read_text()))
            if isinstance(node, ast.stmt) and node.lineno in missing
        )
    )


if __name__ == "__main__":
    main()
