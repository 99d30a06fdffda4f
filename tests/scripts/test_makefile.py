"""The Makefile's help, and its handling of `.venv`."""

import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

MAKEFILE = Path(__file__).parents[2] / "Makefile"
LOCK = "pyetcd/deployment/constraints.txt"

pytestmark = pytest.mark.skipif(not shutil.which("make"), reason="make is not installed")


@pytest.fixture(autouse=True)
def without_outer_flags(monkeypatch):
    monkeypatch.delenv("MAKEFLAGS", raising=False)


# Imitates a Python of another version, whose environments contain a link to it.
PYTHON = """#!/bin/sh
case "$*" in
  -V) echo Python 3.{minor};;
  -c*) exec {real} -S -c "import sys; sys.version_info = (3, {minor})
sys.modules['ensurepip'] = sys; $2";;
  "-m venv --clear"*) rm -rf .venv; "$0" -m venv;;
  "-m venv"*) mkdir -p .venv/bin; ln -s "$0" .venv/bin/python; ln -s "$0" .venv/bin/pip;;
  "-m pip"*) echo installed with 3.{minor};;
esac
"""


class Machine:
    """A checkout on a machine that has only the Pythons that a test installs."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.programs = directory / "programs"
        self.programs.mkdir()
        for name in ("make", "find", "ln", "mkdir", "rm", "touch"):
            (self.programs / name).symlink_to(shutil.which(name))
        (directory / "pyproject.toml").touch()

    def install(self, name: str, minor: int) -> Path:
        path = self.programs / name
        path.write_text(PYTHON.format(minor=minor, real=shlex.quote(sys.executable)))
        path.chmod(0o755)
        return path

    def make(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = ["make", "-sf", MAKEFILE, ".venv/runtime.stamp"]
        return subprocess.run(
            [*command, *arguments],
            cwd=self.directory,
            env={"PATH": str(self.programs)},
            capture_output=True,
            text=True,
        )


@pytest.fixture
def machine(tmp_path):
    return Machine(tmp_path)


@pytest.mark.parametrize("arguments", [[], ["PYTHON=python3"]])
def test_old_python_is_reported_until_a_newer_one_is_installed(machine, arguments):
    machine.install("python3", 14)
    failed = machine.make(*arguments)
    assert failed.returncode
    assert re.search(r"needs Python 3.15 or newer.*\(Python 3.14\)", failed.stderr)
    assert not (machine.directory / ".venv").exists()
    machine.install("python3.15", 15)
    assert "installed with 3.15" in machine.make().stdout


@pytest.mark.parametrize(("existing", "used"), [(14, 16), (15, 15)])
@pytest.mark.parametrize("has_pip", [True, False])
def test_environment_is_replaced_only_if_it_is_too_old(machine, existing, used, has_pip):
    subprocess.run([machine.install("other", existing), "-m", "venv"], cwd=machine.directory)
    pip = machine.directory / ".venv/bin/pip"
    if not has_pip:
        pip.unlink()
    machine.install("python3", 16)
    assert f"installed with 3.{used}" in machine.make().stdout
    assert pip.exists()


def test_environment_is_replaced_after_its_python_was_uninstalled(machine):
    python = machine.install("python3.15", 15)
    assert "installed with 3.15" in machine.make().stdout
    python.unlink()
    machine.install("python3", 16)
    assert "installed with 3.16" in machine.make().stdout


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


def test_builds_are_outdated_by_the_contents_of_the_sources_and_not_by_their_times(tmp_path):
    inputs, source = tmp_path / "build/inputs.txt", tmp_path / "raft/module.py"

    def is_outdated() -> bool:
        command = ["make", "-sf", MAKEFILE, "build/inputs.txt"]
        subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)
        was_written = inputs.stat().st_mtime > 1
        os.utime(inputs, (1, 1))
        return was_written

    source.parent.mkdir()
    for text, has_changed in (("a", True), ("a", False), ("b", True)):
        source.write_text(text)
        assert is_outdated() == has_changed
    source.unlink()
    assert is_outdated()


def test_help_lists_exactly_the_targets():
    text = subprocess.check_output(["make", "-s", "-f", MAKEFILE, "help"], text=True)
    listed = set(re.findall(r"^  (\S+)", text, re.MULTILINE))
    rules = re.findall(r"^([a-z][a-z0-9 -]*):(?!=)", MAKEFILE.read_text(), re.MULTILINE)
    targets = set(" ".join(rules).split())
    assert listed == targets - {"help"}
