"""Shrinks step sizes, so that a test with a few keys reaches the code that handles thousands.

Long-running work is split into steps, responses into pages, and snapshots into chunks. At the
default sizes, a test never gets past the first step, page or chunk. Constants opt in with the
`StepSize` annotation. Compiled modules inline their constants, so they are not affected.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from inspect import get_annotations
from types import ModuleType
from typing import Final
from zlib import crc32

import raft.server.server  # noqa: F401 (has step sizes, but `raft` imports it only on first use)
from raft.sim.options import Options
from raft.types import StepSize

_LARGEST: Final = 3
_MARKS: Final[tuple[object, ...]] = (StepSize, Final[StepSize])


def _step_sizes() -> list[tuple[ModuleType, str, int]]:
    """Return (module, name, value) for every `StepSize` constant, including imported copies."""
    modules = [
        (module, vars(module), get_annotations(module))
        for path, module in list(sys.modules.items())
        if path.startswith(("raft.", "pyetcd."))
    ]
    marked = [
        (module, name, values[name])
        for module, values, annotations in modules
        for name, annotation in annotations.items()
        if annotation in _MARKS
    ]
    public = [(name, value) for _, name, value in marked if not name.startswith("_")]
    return marked + [
        (module, name, value)
        for module, values, annotations in modules
        for name, value in public
        if values.get(name) is value and name not in annotations
    ]


def shrink_steps(seed: int) -> list[tuple[ModuleType, str, int]]:
    """Set the step sizes in all loaded modules to 1, 2 or 3, and return the original values."""
    sizes = _step_sizes()
    for module, name, _ in sizes:
        setattr(module, name, crc32(f"{seed} {name}".encode()) % _LARGEST + 1)
    return sizes


@contextmanager
def limits_of(options: Options) -> Iterator[None]:
    """Shrink the step sizes inside the `with` block if `options.small_steps` is set."""
    sizes = shrink_steps(options.seed) if options.small_steps else []
    try:
        yield
    finally:
        for module, name, value in sizes:
            setattr(module, name, value)
