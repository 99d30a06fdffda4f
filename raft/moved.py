"""Keeps the import paths and logger names of earlier releases working after code has moved.

This mirrors `pyetcd/moved.py`, because each of the two packages is also installed alone.
"""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import ModuleType
from typing import Final

# The packages that now have the modules of `raft.runtime`. Up to release 1.4, it had no folders.
PLACES: Final = (
    "raft.server.divergence",
    "raft.server.membership",
    "raft.server.requests",
    "raft.server.snapshots",
    "raft.server.state",
    "raft.server",
)
# The modules that went elsewhere, or that were deleted
MODULES: Final = {
    "raft.runtime.snapshots.snapshot_policy": "raft.runtime.snapshot_policy",
    "raft.transport.speed_test": "raft.transport.route",
}


def logger_name(module: str) -> str:
    """Return the name under which a module of `raft.server` has always logged."""
    return f"raft.runtime.{module.rpartition('.')[2]}"


def _successor(name: str) -> ModuleSpec | None:
    if name in MODULES:
        return find_spec(MODULES[name])
    if not name.startswith("raft.runtime."):
        return None
    below = name.removeprefix("raft.runtime.")
    places = PLACES[-1:] if "." in below else PLACES
    return next(filter(None, (find_spec(f"{place}.{below}") for place in places)), None)


class Hook:
    """Imports a module under its earlier path. Python tries it after all other finders."""

    def find_spec(self, name: str, *rest: object) -> ModuleSpec | None:
        if (successor := _successor(name)) is None:
            return None
        is_package = successor.submodule_search_locations is not None
        return ModuleSpec(name, self, loader_state=successor.name, is_package=is_package)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create an empty module."""

    def exec_module(self, module: ModuleType) -> None:
        assert module.__spec__ is not None, f"{module} has no spec"
        # A package keeps its empty path, or Python would load its modules a second time.
        if not hasattr(module, "__path__"):
            sys.modules[module.__name__] = import_module(module.__spec__.loader_state)
