"""For each module of the product, `make check` selects tests that can reach it.

A test reaches what it imports or names, and the module of each command that it names. If this
fails, move the module's tests to the folder that corresponds to its package.
"""

import ast
import re
from functools import cache
from pathlib import Path

import pytest

from pyetcd.ctl.commands import SHARED, V2, V3
from scripts.harness.releases import ROOT
from tests.changes.selection import find_tests

# The commands whose modules are imported only when they run
COMMANDS = [
    ("run", "pyetcd.testing.command"),
    ("playground", "pyetcd.playground.command"),
    ("init", "pyetcd.deployment.command"),
    ("rebuild-folder", "pyetcd.deployment.rebuild.folder"),
    ("apply", "pyetcd.deployment.apply.command"),
    ("start", "pyetcd.deployment.in_place"),
    *(
        (name, f"pyetcd.ctl.{module}")
        for table in (V3, V2, SHARED)
        for name, (module, _) in table.items()
    ),
]


@cache
def modules() -> list[Path]:
    return sorted(path for package in ("raft", "pyetcd") for path in Path(package).rglob("*.py"))


@cache
def files_of(name: str) -> set[Path]:
    """Return the files that run when a dotted name is imported."""
    module = Path(*name.split("."))
    places = [module, *module.parents[:-1]]
    files = (file for place in places for file in (place / "__init__.py", Path(f"{place}.py")))
    return {file for file in files if file.exists()}


@cache
def uses(path: Path) -> set[Path]:
    tree, found, words = ast.parse(path.read_text("utf-8")), set(), set()
    is_product = path.parts[0] in ("raft", "pyetcd")
    for node in ast.walk(tree):
        match node:
            case ast.ImportFrom(module, names):
                files = set().union(*(files_of(f"{module}.{alias.name}") for alias in names))
                is_lazy = is_product and node.col_offset > 0
                if not (is_lazy and any(files_of(command) <= files for _, command in COMMANDS)):
                    found |= files
            case ast.Import(names):
                found.update(*(files_of(alias.name) for alias in names))
            case ast.Constant(str(text)) if re.fullmatch(r"(raft|pyetcd)(\.\w+)*", text):
                found |= files_of(text) | files_of(f"{text}.__main__")
            case ast.Constant(str(text)) if name := re.search(r"[\w-]+\.py$", text):
                found.update(file for file in modules() if file.name == name[0])
            case ast.Constant(str(text)) if not is_product:
                # A command starts its line, unlike a word in an expected message.
                words.update(re.findall(r"(?:^|pyetcd |ctl |init )(?=([\w-]+))", text))
    return found.union(*(files_of(module) for word, module in COMMANDS if word in words))


@cache
def reached_by(test: Path) -> set[Path]:
    reached = set()
    pending = {test, *filter(Path.exists, (folder / "conftest.py" for folder in test.parents))}
    while pending:
        reached |= pending
        pending = set().union(*map(uses, pending)) - reached
    return reached


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_each_module_selects_a_test_that_can_reach_it(monkeypatch):
    monkeypatch.chdir(ROOT)
    unreached = [
        str(module)
        for module in modules()
        if not any(module in reached_by(test) for test in find_tests(module))
    ]
    assert not unreached, "\n".join(unreached)
