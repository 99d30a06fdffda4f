"""The benchmarks find their packages, rows and programs, or say what is wrong."""

import ast
import os
import re
import sys
import tomllib
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest

from scripts.bench import __main__ as bench
from scripts.bench import failover, options

ROOT = Path(__file__).parents[2]
OWN = {"pyetcd", "raft", "scripts", "tests"}


def imported(path):
    """Return the packages that a module imports."""
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            yield from (alias.name.split(".")[0] for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield node.module.split(".")[0]


@pytest.mark.slow
def test_bench_extra_includes_every_package_that_the_scripts_import():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    listed = project["dependencies"] + project["optional-dependencies"]["bench"]
    installed = {re.match(r"[\w-]+", requirement)[0].lower() for requirement in listed}
    paths = [*(ROOT / "scripts/bench").glob("*.py"), *(ROOT / "scripts/soak").glob("*.py")]
    paths += [ROOT / "scripts/harness/processes.py", ROOT / "pyetcd/testing/certificates.py"]
    needed = {name for path in paths for name in imported(path)}
    distributions = packages_distributions()
    missing = {
        name
        for name in needed - OWN - sys.stdlib_module_names
        if not installed
        & {distribution.lower() for distribution in distributions.get(name, [name])}
    }
    assert "grpc" in needed
    assert not missing


@pytest.mark.parametrize(
    ("text", "rows"),
    [
        ("put, ", ["Put, 1 client", "PUT, 1 connection"]),
        ("Put, ", ["Put, 1 client"]),
        ("PUT", ["PUT, 1 connection"]),
        ("", ["Put, 1 client", "PUT, 1 connection"]),
    ],
)
def test_row_filter_with_capital_letters_is_case_sensitive(text, rows):
    every = ["Put, 1 client", "PUT, 1 connection"]
    assert [row for row in every if options.is_chosen(row, text)] == rows


@pytest.mark.parametrize(
    ("script", "option", "row"),
    [
        (bench, "--rows", "LeaseKeepAlive"),
        (failover, "--only", "SIGTERM"),
    ],
)
def test_unknown_row_exits_with_a_list_of_all_rows(monkeypatch, script, option, row):
    monkeypatch.setattr(sys, "argv", ["benchmark", option, "no such"])
    with pytest.raises(SystemExit) as ended:
        script.main()
    first, *rows = ended.value.code.splitlines()
    assert first == f"{option}: no row contains 'no such'. The rows are:"
    assert f"  {row}" in rows


def test_relative_path_of_etcd_becomes_absolute(tmp_path, monkeypatch):
    program = tmp_path / "bin" / "etcd"
    program.parent.mkdir()
    program.write_text("#!/bin/sh\necho etcd Version: 3.5.1\n")
    program.chmod(0o755)
    monkeypatch.chdir(tmp_path)
    assert options.etcd_program("bin/etcd") == str(program)
    monkeypatch.setenv("PATH", str(program.parent), prepend=os.pathsep)
    assert options.etcd_program("etcd") == str(program)


@pytest.mark.parametrize(
    ("path", "reason"), [("no/etcd", "no/etcd is not a program"), ("true", "true is not etcd")]
)
def test_invalid_etcd_binary_is_rejected(monkeypatch, capsys, path, reason):
    monkeypatch.setattr(sys, "argv", ["benchmark", "--etcd", path])
    for script in (bench, failover):
        with pytest.raises(SystemExit):
            script.main()
        assert reason in capsys.readouterr().err
