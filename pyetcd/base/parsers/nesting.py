"""Rebuilds the dictionaries and lists that `pyetcdctl import` has flattened into keys."""

import json
from collections.abc import Collection, Mapping
from typing import Any, Final

# The values that stand for an empty list, an empty dictionary and None, as they do in JSON
NON_STRINGS: Final = ("[]", "{}", "null")


class NameConflict(ValueError):
    """A name has both a value and keys below it."""

    def __init__(self, name: str) -> None:
        super().__init__(f"{name!r} is both a key and a folder; delete one of them")
        self.name = name


def nest(values: Mapping[str, str]) -> dict[str, Any]:
    """Return a dictionary in which each folder is a dictionary or a list. Raises NameConflict."""
    root: dict[str, Any] = {}
    # In this order, a key comes before the keys below it.
    for key in sorted(values):
        *folders, name = key.split("/")
        parent = root
        for depth, folder in enumerate(folders, 1):
            parent = parent.setdefault(folder, {})
            if isinstance(parent, str):
                raise NameConflict("/".join(folders[:depth]))
        parent[name] = values[key]
    return {name: _converted(child) for name, child in root.items()}


def is_list(names: Collection[str]) -> bool:
    """Return whether the names in a folder are the numbers from 0 on, without a gap."""
    return bool(names) and all(str(number) in names for number in range(len(names)))


def _converted(node: str | dict[str, Any]) -> Any:
    if isinstance(node, str):
        return json.loads(node) if node in NON_STRINGS else node
    if is_list(node):
        return [_converted(node[str(number)]) for number in range(len(node))]
    return {name: _converted(child) for name, child in node.items()}
