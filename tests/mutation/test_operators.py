"""Mutants change ties, conditions and effects."""

from pathlib import Path

import pytest

from tests.mutation import python, shell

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
SCRIPT = """\
# A comment
works() { test -x "$1"; }
if works a; then
    echo "It works."
else
    [ -e b ] ||
        exit 1
fi
"""


def test_each_mutant_makes_one_change():
    assert [str(mutant) for mutant in python.mutants_of(Path("example.py"), SOURCE)] == [
        "example.py:2: size <= limit and (not waiting)  ->  not waiting",
        "example.py:2: size <= limit and (not waiting)  ->  size <= limit",
        "example.py:2: size <= limit  ->  size < limit",
        "example.py:5: waiting.append(size)  ->  pass",
        "example.py:14: size > 1  ->  size >= 1",
        "example.py:19: super().append(item)  ->  pass",
    ]


def test_report_shows_only_the_changed_part_of_a_long_expression():
    arguments = ", ".join(f"field{number}=0" for number in range(100))
    mutants = list(python.mutants_of(Path("example.py"), f"def make(): return dict({arguments})"))
    before, after = str(mutants[50]).split("  ->  ")
    assert "field49=0, field50=0, field51=0" in before
    assert "field49=0, field51=0" in after
    assert max(len(str(mutant)) for mutant in mutants) < 300


@pytest.mark.parametrize(
    ("expression", "results"),
    [
        ("[*a, *b]", [[3], [1, 2]]),
        ("a + b", [[3], [1, 2]]),
        ("{*a} - {1}", [{1, 2}]),
        ("sum(a, 10)", [3]),
        ("sorted(a, reverse=True)", [[1, 2]]),
        ("[number for number in a if number != 1]", [[], [1, 2]]),
    ],
)
def test_mutants_narrow_an_expression(expression, results):
    found = []
    for mutant in python.mutants_of(Path("example.py"), f"def rule(a, b): return {expression}"):
        exec(mutant.source(), names := {})
        found.append(names["rule"]([1, 2], [3]))
    assert found == results


@pytest.mark.slow
def test_mutants_of_a_script_skip_whole_commands_and_keep_its_syntax():
    mutants = list(shell.mutants_of(Path("example.sh"), SCRIPT))
    assert [(list(mutant.lines), mutant.replacement) for mutant in mutants] == [
        ([2], "works() { :; }"),
        ([3], "if true; then"),
        ([3], "if false; then"),
        ([6, 7], ":"),
    ]
    assert mutants[-1].source().endswith("else\n    :\nfi\n")
