"""Shrinks step sizes, so that the few keys of a test reach the code that handles thousands.

Long work is divided into steps, responses into pages, and snapshots into chunks. With the usual
sizes, a test never gets past the first one. Constants opt in with the annotation `StepSize`.
Compiled modules have their constants inlined and are not affected.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from inspect import get_annotations
from types import ModuleType
from typing import Final
from zlib import crc32

from raft.sim.options import Options
from raft.types import StepSize

_LARGEST: Final = 3
_MARKS: Final[tuple[object, ...]] = (StepSize, Final[StepSize])


def _step_sizes() -> list[tuple[ModuleType, str, int]]:
    """Return the step sizes of all loaded modules, including the copies that imports have made."""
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
    """Set the step sizes of all loaded modules to 1, 2 or 3, and return the usual values."""
    sizes = _step_sizes()
    for module, name, _ in sizes:
        setattr(module, name, crc32(f"{seed} {name}".encode()) % _LARGEST + 1)
    return sizes


@contextmanager
def limits_of(options: Options) -> Iterator[None]:
    """Shrink all steps during a run with `small_steps`."""
    sizes = shrink_steps(options.seed) if options.small_steps else []
    try:
        yield
    finally:
        for module, name, value in sizes:
            setattr(module, name, value)
