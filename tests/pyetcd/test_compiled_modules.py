"""Rules for compiled modules whose violation raises no error."""

import ast
import inspect
from importlib import import_module
from pathlib import Path

import pytest

from scripts.compiler.modules import COMPILED


def compiled_paths() -> list[str]:
    return [path for paths in COMPILED.values() for path in paths]


def cleans_up(path: str) -> bool:
    """Return whether a module has a generator that does something at its end in any case."""
    return any(
        isinstance(inner, (ast.Yield, ast.YieldFrom))
        for node in ast.walk(ast.parse(Path(path).read_text()))
        if isinstance(node, ast.With) or (isinstance(node, ast.Try) and node.finalbody)
        for inner in ast.walk(node)
    )


@pytest.mark.slow
def test_compiled_generators_need_not_be_closed() -> None:
    """If they are dropped, they run no `finally`, and leave no `with`."""
    assert cleans_up("pyetcd/v2/store/listing.py")
    assert not [path for path in compiled_paths() if cleans_up(path)]


def test_compiled_exceptions_have_no_properties() -> None:
    """mypyc reads them at the place where other objects have the table of their methods."""
    paths = compiled_paths()
    assert "pyetcd/protocol/v2_errors.py" in paths
    modules = [import_module(path.removesuffix(".py").replace("/", ".")) for path in paths]
    exceptions = {
        kind
        for module in modules
        for _, kind in inspect.getmembers(module, inspect.isclass)
        if issubclass(kind, Exception) and kind.__module__ in (module.__name__, "pyetcd.errors")
    }
    assert exceptions
    for kind in exceptions:
        assert not [name for name, value in vars(kind).items() if isinstance(value, property)], kind
