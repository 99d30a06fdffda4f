"""A pytest plugin that runs only the tests that read the pages in the variable CHANGED_PAGES.

A test reads a page if one of its strings has the page's file name, or a pattern such as `*.md`. If
the string is outside a test function, its whole file counts, and so do all that import or run it.
To keep this rule true, any other test fails if it opens a page.
"""

import ast
import os
import re
import sys
from collections.abc import Callable, Generator, Iterator
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path

import pytest

_FOLDERS = ("tests", "examples", "scripts")
_TEST = re.compile(r"/test_\w+\.py")
_NOT_COMMITTED = ("build", ".venv")
# It reads the site, which is built from all pages.
_SITE_TESTS = "tests/docs/test_site.py"
# Pages that have been opened, but not yet checked
_opened: list[str] = []


def pytest_configure(config: pytest.Config) -> None:
    sys.addaudithook(_record)
    if pages := os.environ.get("CHANGED_PAGES", "").split():
        readers = {_SITE_TESTS}.union(*(find_readers(config.rootpath, page) for page in pages))
        config.pluginmanager.register(_Selection(readers))


class _Selection:
    def __init__(self, readers: set[str]) -> None:
        self._readers = readers

    def pytest_ignore_collect(self, collection_path: Path, config: pytest.Config) -> bool | None:
        name = collection_path.relative_to(config.rootpath).as_posix()
        return None if _overlaps(name, self._readers) else True

    def pytest_collection_modifyitems(
        self, config: pytest.Config, items: list[pytest.Item]
    ) -> None:
        others = [item for item in items if not _overlaps(item.nodeid, self._readers)]
        config.hook.pytest_deselected(items=others)
        items[:] = [item for item in items if _overlaps(item.nodeid, self._readers)]
        del os.environ["CHANGED_PAGES"]  # Some tests run pytest themselves.

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK


def _record(event: str, arguments: tuple[object, ...]) -> None:
    if event == "open" and isinstance(path := arguments[0], str | Path):
        # Tests copy whole packages to run their code, including the pages in them.
        if str(path).endswith((".md", ".png", ".svg")) and not _is_called_by_shutil():
            _opened.append(os.path.abspath(path))


def _is_called_by_shutil() -> bool:
    return sys._getframe(2).f_globals.get("__name__") == "shutil"


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    return _fail_if_hidden_reader(collector, (yield))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    return _fail_if_hidden_reader(item, (yield))


def _fail_if_hidden_reader(node, report):
    root = node.config.rootpath
    while _opened:
        path = Path(_opened.pop())
        parts = path.relative_to(root).parts if path.is_relative_to(root) else ("build",)
        is_page = parts[0] == "docs" or (path.suffix == ".md" and parts[0] not in _NOT_COMMITTED)
        if is_page and not _overlaps(node.nodeid, find_readers(root, path.name)):
            report.outcome = "failed"
            report.longrepr = f"{path} was read without being named; see {__file__}"
    return report


def _overlaps(node: str, readers: set[str]) -> bool:
    """Return whether a folder, file or test is a reader, contains one, or is part of one."""
    parts = re.split(r"/|::|\[", node) if node not in ("", ".") else []
    for reader in readers:
        if all(a == b for a, b in zip(parts, re.split("/|::", reader), strict=False)):
            return True
    return False


@cache
def find_readers(root: Path, page: str) -> set[str]:
    """Return the folders, files and test functions that may read a page, as arguments of pytest."""
    name, suffix = Path(page).name, Path(page).suffix

    def names_page(text: str) -> bool:
        patterns = re.findall(rf"(?<![\w*?.-])[\w*?.-]*\{suffix}\b", text) if suffix in text else []
        # A suffix alone may be the end of a computed name.
        return text == suffix or any(fnmatchcase(name, pattern) for pattern in patterns)

    places = [*_places(root, [suffix], names_page)]
    for place in places:
        if not _TEST.search(place):
            path = Path(place)
            module = path.parent if path.stem in ("__init__", "__main__") else path.with_suffix("")
            names = [".".join(module.parts), module.as_posix(), f"{module.name}.py"]
            # Importing a module of a package does not run its command.
            end = r"\b(?![./](?!__main__))" if path.stem == "__main__" else r"\b"
            use = re.compile(rf"\b({'|'.join(map(re.escape, names))}){end}")
            hints = [*names, f"from {'.'.join(module.parts[:-1])} import"]
            places += {*_places(root, hints, use.search)} - {*places}
    folders = {place.removesuffix("/conftest.py") for place in places if "/conftest.py" in place}
    return folders | {*filter(_TEST.search, places)}


def _places(root: Path, hints: list[str], matches: Callable[[str], object]) -> Iterator[str]:
    """Yield the tests and files with a matching string or import. Parses only files with a hint."""
    for name, source in _sources(root).items():
        if any(hint in source for hint in hints):
            yield from {place for place, texts in _texts(name, source) if any(map(matches, texts))}


@cache
def _sources(root: Path) -> dict[str, str]:
    paths = {path for folder in _FOLDERS for path in (root / folder).rglob("*.py")}
    paths.discard(Path(__file__))  # Every test loads this plugin, which opens no page.
    return {path.relative_to(root).as_posix(): path.read_text("utf-8") for path in paths}


@cache
def _texts(name: str, source: str) -> list[tuple[str, list[str]]]:
    """Return the strings and imported names of each statement at the top level, with its place."""
    found = []
    for statement in ast.parse(source).body:
        is_test = Path(name).match("test_*.py") and getattr(statement, "name", "")[:5] == "test_"
        found.append((f"{name}::{statement.name}" if is_test else name, [*_texts_in(statement)]))
    return found


def _texts_in(node: ast.AST) -> Iterator[str]:
    match node:
        case ast.Expr(ast.Constant()):
            pass  # A docstring
        case ast.Compare(ast.Attribute(attr="suffix")):
            pass  # It only classifies a path that is named elsewhere.
        case ast.Constant(str(text)) | ast.alias(text):
            yield text
        case ast.JoinedStr(parts):
            # A computed part may be anything.
            yield "".join(part.value if isinstance(part, ast.Constant) else "*" for part in parts)
            for part in parts:
                yield from _texts_in(part)
        case ast.ImportFrom(module, names):
            yield from (f"{module}.{alias.name}" for alias in names)
        case _:
            for child in ast.iter_child_nodes(node):
                yield from _texts_in(child)
