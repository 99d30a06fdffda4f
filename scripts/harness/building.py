"""Builds Debian systems and downloads wheels for them. Functions raise CalledProcessError."""

import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

PIP: Final = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")
# No mount or process outlives these namespaces.
PRIVATE: Final = ("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
_PLATFORMS: Final = ("manylinux2014", *(f"manylinux_2_{minor}" for minor in range(17, 37)))


def stage(result: Path, inputs: str, build: Callable[[], None]) -> None:
    """Call `build`, unless `result` was already built from the same inputs."""
    stamp = result.with_suffix(".stamp")
    if not stamp.exists() or stamp.read_text() != inputs:
        print(f"building {result}", flush=True)
        result.parent.mkdir(parents=True, exist_ok=True)
        stamp.unlink(missing_ok=True)
        build()
        stamp.write_text(inputs)


def bootstrap(suite: str, directory: Path, *options: str) -> None:
    shutil.rmtree(directory, ignore_errors=True)
    run(*PRIVATE, "debootstrap", "--variant=minbase", *options, suite, directory)


def wheel_options(architecture: str, python: tuple[int, int]) -> list[str]:
    """Return the options with which pip chooses wheels for Debian 12."""
    platforms = [f"--platform={name}_{architecture}" for name in _PLATFORMS]
    return ["--only-binary=:all:", f"--python-version={python[0]}.{python[1]}", *platforms]


def run(*command: str | Path) -> str:
    try:
        return subprocess.check_output(
            command, stdin=subprocess.DEVNULL, stderr=subprocess.STDOUT, text=True
        )
    except subprocess.CalledProcessError as error:
        error.add_note(error.output)
        raise
