"""Lets the pytest plugin keep an application away from its real cluster and cache files.

Outside the tests that use it, nothing here has any effect.
"""

import os
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final
from weakref import WeakSet

from pyetcd.client.settings import ConnectionSettings

# A variable, because the processes that a test starts must not touch the real files either
CACHE_VARIABLE: Final = "PYETCD_TEST_CACHE_DIR"

# Given what the environment says, the last of these returns what `from_environment` uses.
confinements: Final[list[Callable[[ConnectionSettings], ConnectionSettings]]] = []
# The `LiveSettings` that this process has created, if the option `etcd_settings` is set
tracked: WeakSet[Any] | None = None


def confine(settings: ConnectionSettings) -> ConnectionSettings:
    return confinements[-1](settings) if confinements else settings


def track(settings: object) -> None:
    if tracked is not None:
        tracked.add(settings)


def relocate(cache_file: Path) -> Path:
    """Return the file to use for a settings cache, given its absolute path."""
    if folder := os.environ.get(CACHE_VARIABLE):
        return Path(folder, f"{zlib.crc32(os.fsencode(cache_file)):08x}-{cache_file.name}")
    return cache_file
