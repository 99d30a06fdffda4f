"""Mutation testing changes ties, conditions and effects, and notices which tests catch that."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.mutants.operators import mutants_of

SOURCE = """\
def admit(waiting, size, limit):
    if size <= limit and not waiting:
        return True
    log.info("waiting")
    waiting.append(size)
    return False


class log:
    info = print


def unused(size):
    return size > 1


class Stack(list):
    def push(self, item):
        super().append(item)
"""
TESTS = """\
from example import Stack, admit


def test_admit():
    assert admit([], 1, 2)
    assert not admit([], 3, 2)
    assert not admit([1], 1, 2)


def test_push():
    stack = Stack()
    stack.push(1)
    assert stack == [1]


def test_that_always_fails():
    assert admit([], 3, 2)
"""


def test_each_mutant_makes_one_change():
    assert [str(mutant) for mutant in mutants_of("example.py", SOURCE)] == [
        "example.py:2: size <= limit and (not waiting)  ->  not waiting",
        "example.py:2: size <= limit and (not waiting)  ->  size <= limit",
        "example.py:2: size <= limit  ->  size < limit",
        "example.py:5: waiting.append(size)  ->  pass",
        "example.py:14: size > 1  ->  size >= 1",
        "example.py:19: super().append(item)  ->  pass",
    ]


@pytest.mark.slow
def test_command_prints_the_mutants_that_the_tests_miss(tmp_path, monkeypatch):
    (tmp_path / "example.py").write_text(SOURCE)
    (tmp_path / "test_example.py").write_text(TESTS)
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[2]))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    command = [sys.executable, "-m", "tests.mutants.modules", "example.py"]
    output = subprocess.check_output(command, cwd=tmp_path, text=True)
    assert "survived: example.py:2: size <= limit  ->  size < limit\n" in output
    assert "not run: example.py:14:" in output
    assert output.endswith("3 caught, 2 survived, 1 not run\n")
