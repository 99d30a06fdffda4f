"""The linters reject clocks and randomness in deterministic modules, including new ones."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
FOLDERS = ("pyetcd/v3/machine", "pyetcd/v3/store", "pyetcd/v2/store", "raft/consensus")
# Their folders also have modules that do I/O, so the contract must name each of them.
FILES = (
    *("pyetcd/server/apply", "pyetcd/server/commands", "pyetcd/server/expiration_queue"),
    *("pyetcd/v2/commands", "raft/runtime/driver"),
)


def run(tool: str, *arguments: str, cwd: Path) -> str:
    path = shutil.which(tool, path=Path(sys.executable).parent)
    if path is None:
        pytest.skip(f"{tool} is not installed")
    command = [path, *arguments]
    return subprocess.run(command, cwd=cwd, stdout=subprocess.PIPE, text=True).stdout


@pytest.mark.slow
def test_import_linter_rejects_modules_with_clocks_or_randomness(tmp_path: Path):
    for package in ("pyetcd", "raft", "scripts"):
        ignored = shutil.ignore_patterns("__pycache__", "static")
        shutil.copytree(ROOT / package, tmp_path / package, ignore=ignored)
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    modules = ("time", "datetime", "random", "os", "secrets", "uuid")
    files = [*FILES, *(f"{folder}/new" for folder in FOLDERS)]
    for file in files:
        (tmp_path / f"{file}.py").write_text(f"import {', '.join(modules)}\n")
    report = run("lint-imports", "--no-cache", cwd=tmp_path)
    for file in files:
        for module in modules:
            assert f"{file.replace('/', '.')} -> {module} " in report
