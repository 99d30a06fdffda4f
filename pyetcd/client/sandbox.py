"""Lets the pytest plugin keep an application away from its real cluster and cache files.

Outside a test run with the option `etcd_settings`, nothing here has any effect.
"""

import os
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple
from weakref import WeakSet

from pyetcd.client.settings import ConnectionSettings

# A variable, because the processes that a test starts must not touch the real files either
CACHE_VARIABLE: Final = "PYETCD_TEST_CACHE_DIR"


class Sandbox(NamedTuple):
    # Given what the environment says, returns what `from_environment` uses
    confine: Callable[[ConnectionSettings], ConnectionSettings]
    # The `LiveSettings` that this process has created
    settings: WeakSet[Any]


current: Sandbox | None = None


def confine(settings: ConnectionSettings) -> ConnectionSettings:
    return settings if current is None else current.confine(settings)


def track(settings: object) -> None:
    if current is not None:
        current.settings.add(settings)


def relocate(cache_file: Path) -> Path:
    """Return the file to use for a settings cache, given its absolute path."""
    if folder := os.environ.get(CACHE_VARIABLE):
        return Path(folder, f"{zlib.crc32(os.fsencode(cache_file)):08x}-{cache_file.name}")
    return cache_file
