"""The runner survives every kind of failure, and says how to repeat it."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

PROGRAM = """
import os, signal, sys, tempfile, time
from tests.simulations.runner import Simulator, main

earlier_runs = []

def passes(run):
    assert not earlier_runs
    earlier_runs.append(run)

def hangs():
    tempfile.mkdtemp()
    while True:
        try:
            time.sleep(60)
        except BaseException:
            pass

def is_interrupted():
    os.killpg(0, signal.SIGINT)
    hangs()

def simulator(*runs):
    return Simulator(str, lambda run: runs[int(run) - 1](), "repeat {}".format)

def dies():
    os.kill(os.getpid(), signal.SIGKILL)

sys.exit(main({
    "good": Simulator(str, passes, str),
    "bad": simulator(lambda: 1 / 0, hangs, dies, sys.exit, lambda: None),
    "slow": Simulator(str, lambda run: time.sleep(0.2), str),
    "interrupted": simulator(lambda: 1 / 0, is_interrupted),
}))
"""


def run(words: str, directory: Path) -> subprocess.CompletedProcess[str]:
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, *words.split()],
        cwd=Path(__file__).parents[2],
        env=os.environ | {"TMPDIR": str(directory)},
        capture_output=True,
        text=True,
        start_new_session=True,
        timeout=100,
    )
    assert list(directory.iterdir()) == []
    return done


def summary(output: str) -> list[str]:
    """Return the lines of the summary, without padding and durations."""
    lines = [line for line in output.splitlines() if "seeds passed" in line]
    return [" ".join(re.sub(r" in \d+ s", "", line).split()) for line in lines]


def test_runner_continues_after_an_exception_a_hang_and_a_crash(tmp_path: Path) -> None:
    done = run("bad good --first 1 --seeds 5 --timeout 3", tmp_path)
    assert done.returncode == 1
    assert summary(done.stdout) == [
        "good 5 seeds passed, 0 failed",
        "bad 1 seeds passed, 4 failed: 1 2 3 4",
    ]
    reports = done.stdout.split("\nbad, seed ")[1:]
    causes = "ZeroDivisionError", " in hangs", f"exited with {-signal.SIGKILL}", "SystemExit"
    for seed, (report, cause) in enumerate(zip(reports, causes, strict=True), 1):
        assert cause in report
        assert f"\nreplay: repeat {seed}\n" in report
        assert f"seeds.txt:\nbad {seed}  # " in report


def test_each_invocation_has_fresh_seeds_and_stops_in_time(tmp_path: Path) -> None:
    first, second = (run("slow --seconds 0.1", tmp_path) for _ in range(2))
    assert first.returncode == 0
    assert summary(first.stdout) == ["slow 1 seeds passed, 0 failed"]
    assert first.stdout.splitlines()[0] != second.stdout.splitlines()[0]


def test_ctrl_c_ends_with_the_summary(tmp_path: Path) -> None:
    done = run("interrupted --first 1", tmp_path)
    assert (done.returncode, done.stderr) == (1, "")
    assert summary(done.stdout) == ["interrupted 0 seeds passed, 1 failed: 1"]


def test_unknown_simulator_is_refused(tmp_path: Path) -> None:
    done = run("god --seeds 1", tmp_path)
    assert done.returncode == 2
    assert 'unknown simulator "god": expected any of good, bad' in done.stderr


def test_seed_is_not_taken_for_the_number_of_seeds(tmp_path: Path) -> None:
    done = run("good --seed=2", tmp_path)
    assert done.returncode == 2
    assert "unrecognized arguments: --seed=2" in done.stderr
