"""The Makefile's help, and its handling of `.venv`."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

MAKEFILE = Path(__file__).parents[2] / "Makefile"
LOCK = "pyetcd/deployment/constraints.txt"

pytestmark = pytest.mark.skipif(not shutil.which("make"), reason="make is not installed")


@pytest.fixture(autouse=True)
def without_outer_flags(monkeypatch):
    monkeypatch.delenv("MAKEFLAGS", raising=False)


@pytest.mark.parametrize(("programs", "is_created"), [("python pip", False), ("python", True)])
def test_environment_is_created_only_if_it_is_incomplete(tmp_path, programs, is_created):
    """Creating it again with another Python would break it."""
    (tmp_path / "pyproject.toml").touch()
    (tmp_path / ".venv/bin").mkdir(parents=True)
    for name in programs.split():
        program = tmp_path / ".venv/bin" / name
        program.write_text("#!/bin/sh\necho installed\n")
        program.chmod(0o755)
    command = ["make", "-s", "-f", MAKEFILE, "PYTHON=echo created", ".venv/runtime.stamp"]
    output = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, check=True
    ).stdout
    assert ("created -m venv" in output, "installed\n" in output) == (is_created, True)


@pytest.mark.parametrize("changed", [None, "pyproject.toml", LOCK])
def test_installation_is_repeated_only_if_the_dependencies_have_changed(tmp_path, changed):
    """`make run` must work offline after `pip install .`."""
    for name in ("pyproject.toml", LOCK, ".venv/bin/python", ".venv/bin/pip", ".venv/bin/pyetcd"):
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text('#!/bin/sh\necho "$@"\n')
        path.chmod(0o755)
        modified = 3 if name == changed else 2 if name.startswith(".venv") else 1
        os.utime(path, (modified, modified))
    command = ["make", "-s", "-f", MAKEFILE, ".venv/runtime.stamp"]
    output = subprocess.check_output(command, cwd=tmp_path, text=True)
    assert f"--constraint {LOCK}" in output if changed else output == ""


def test_help_lists_exactly_the_targets():
    text = subprocess.check_output(["make", "-s", "-f", MAKEFILE, "help"], text=True)
    listed = set(re.findall(r"^  (\S+)", text, re.MULTILINE))
    rules = re.findall(r"^([a-z][a-z0-9 -]*):(?!=)", MAKEFILE.read_text(), re.MULTILINE)
    targets = {re.sub("(?<=test-slow)-.*", "", target) for target in " ".join(rules).split()}
    assert listed == targets - {"help"}
