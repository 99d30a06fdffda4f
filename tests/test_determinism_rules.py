"""The linters reject clocks and randomness in any new file of a deterministic folder."""

import json
import random
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
V3_FOLDERS = ("pyetcd/v3/machine", "pyetcd/v3/store")
CALLS = [
    *(f"random.{name}()" for name in random.__all__ if name != "Random"),
    *("datetime.datetime.now(datetime.UTC)", "datetime.date.today()"),
]


def run(tool: str, *arguments: str, cwd: Path, text: str = "") -> str:
    path = shutil.which(tool, path=Path(sys.executable).parent)
    if path is None:
        pytest.skip(f"{tool} is not installed")
    command = [path, *arguments]
    return subprocess.run(command, cwd=cwd, input=text, stdout=subprocess.PIPE, text=True).stdout


def calls_that_ruff_bans(folder: str) -> list[str]:
    lines = ["import datetime", "import random", *CALLS]
    options = "--no-cache", "--output-format=json", f"--stdin-filename={folder}/new.py"
    found = json.loads(run("ruff", "check", *options, cwd=ROOT, text="\n".join(lines)))
    return [
        lines[violation["location"]["row"] - 1]
        for violation in found
        if violation["code"] == "TID251"
    ]


@pytest.mark.parametrize(
    "folder", [*V3_FOLDERS, "pyetcd/v3/store/subfolder", "pyetcd/v2/store", "raft/consensus"]
)
def test_ruff_rejects_global_randomness_and_the_date(folder: str):
    assert calls_that_ruff_bans(folder) == CALLS


def test_services_may_use_randomness_and_the_date():
    assert calls_that_ruff_bans("pyetcd/v3/services") == []


@pytest.mark.slow
def test_import_linter_rejects_modules_with_clocks_or_randomness(tmp_path: Path):
    for package in ("pyetcd", "raft", "scripts"):
        ignored = shutil.ignore_patterns("__pycache__", "static")
        shutil.copytree(ROOT / package, tmp_path / package, ignore=ignored)
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    modules = ("time", "random", "os", "secrets", "uuid")
    for folder in V3_FOLDERS:
        (tmp_path / folder / "new.py").write_text(f"import {', '.join(modules)}\n")
    report = run("lint-imports", "--no-cache", cwd=tmp_path)
    for folder in V3_FOLDERS:
        for module in modules:
            assert f"{folder.replace('/', '.')}.new -> {module} " in report
