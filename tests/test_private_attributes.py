"""No class declares an attribute that one of its base classes already uses privately.

Python would give both classes the same variable, and neither mypy nor `__slots__` objects to that.
"""

import ast
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]


def private_attributes(definition: ast.ClassDef) -> set[str]:
    """Return the private attributes that a class's own constructor assigns."""
    return {
        node.attr
        for method in definition.body
        if isinstance(method, ast.FunctionDef) and method.name == "__init__"
        for node in ast.walk(method)
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
        if ast.unparse(node).startswith("self._")
    }


def shared_attributes(sources: Iterable[str]) -> list[str]:
    """Return the conflicts. A base class from another module is looked up by its name alone."""
    modules = [
        {node.name: node for node in ast.parse(source).body if isinstance(node, ast.ClassDef)}
        for source in sources
    ]
    by_name = defaultdict(list)
    for module in modules:
        for name in module:
            by_name[name].append(module)

    def ancestors(name: str, module: dict[str, ast.ClassDef]) -> Iterator[ast.ClassDef]:
        for expression in module[name].bases:
            base = ast.unparse(expression).partition("[")[0].rpartition(".")[2]
            for home in [module] if base in module else by_name[base]:
                if base != name:
                    yield home[base]
                    yield from ancestors(base, home)

    return [
        f"{name} and {ancestor.name} share {attribute}"
        for module in modules
        for name, definition in module.items()
        for ancestor in ancestors(name, module)
        for attribute in private_attributes(definition) & private_attributes(ancestor)
    ]


def test_conflict_with_an_indirect_base_class_is_found():
    constructor = "\n def __init__(self): self._size = self.public = 0"
    sources = [f"class A:{constructor}", "class B(a.A[int]): ...", f"class C(B):{constructor}"]
    assert shared_attributes(sources) == ["C and A share _size"]


@pytest.mark.slow
def test_subclasses_do_not_share_private_attributes_with_their_base_classes():
    paths = [path for package in ("pyetcd", "raft") for path in (ROOT / package).rglob("*.py")]
    assert shared_attributes(path.read_text() for path in paths) == []
