"""The release step fails while a mutant survives, and does not try a caught one again."""

import sys
from pathlib import Path

import pytest

from scripts.harness.releases import ROOT
from tests.mutants import safety
from tests.mutants.catches import Catches
from tests.mutants.operators import mutants_of
from tests.support.git import commit

RULE = "def fits(size): return size <= 2\n"


@pytest.mark.parametrize("changed", ["rule.py", "test_rule.py"])
def test_catch_counts_until_its_code_or_its_test_changes(tmp_path, monkeypatch, changed):
    monkeypatch.chdir(tmp_path)
    Path("rule.py").touch()
    Path("test_rule.py").touch()
    caught, other = mutants_of("rule.py", RULE * 2)
    catches = Catches(Path("catches"))
    catches.add(caught, Path.cwd() / "test_rule.py")
    assert (caught in catches, other in catches) == (True, False)
    Path(changed).write_text("pass")
    assert caught not in catches


@pytest.mark.slow
@pytest.mark.extended
def test_step_fails_until_the_mutants_of_all_areas_are_caught(tmp_path, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(ROOT)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setattr(sys, "argv", ["safety", "--since=HEAD"])
    areas = {name: {"modules": [f"{name}.py"], "tests": [f"test_{name}.py"]} for name in "ab"}
    monkeypatch.setattr(safety, "AREAS", areas)
    commit({"pytest.ini": "[pytest]\nmarkers = slow"})
    Path("a.py").write_text(RULE)
    Path("b.py").write_text(RULE)
    Path("test_a.py").write_text("import a\ndef test(): assert a.fits(1)")
    Path("test_b.py").write_text(
        "import b, pytest\n@pytest.mark.slow\ndef test(): assert b.fits(2)"
    )
    assert safety.main() == 1
    assert capfd.readouterr().out.endswith("marked: 1\na.py:1: size <= 2  ->  size < 2\n")
    Path("test_a.py").write_text("import a\ndef test_tie(): assert a.fits(2)")
    assert safety.main() == 0
    assert "b.py" not in capfd.readouterr().out
