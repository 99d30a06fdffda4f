"""Stands in for `pipx install .`, which leaves out the packages for development."""

import shutil
import sys
import sysconfig
import venv
from importlib.metadata import distributions
from pathlib import Path

from packaging.requirements import Requirement

_PACKAGES = Path(sysconfig.get_path("purelib"))


def install(directory: Path, extra: str = "") -> Path:
    """Create an environment with only pyetcd's dependencies, and return where its commands are.

    It links to the packages of this environment, so it takes no time and needs no network.
    """
    shutil.rmtree(directory, ignore_errors=True)
    venv.create(directory, symlinks=True)
    packages = directory / _PACKAGES.relative_to(sys.prefix)
    for name in _files_of("pyetcd-server", extra, set()) - {"..", "__pycache__"}:
        (packages / name).symlink_to(_PACKAGES / name)
    commands = directory / "commands"
    commands.mkdir()
    for name in ("pyetcd", "pyetcdctl"):
        script = Path(sys.executable).with_name(name)
        (commands / name).write_text(f'#!/bin/sh\nexec {directory}/bin/python {script} "$@"\n')
        (commands / name).chmod(0o755)
    return commands


def _files_of(name: str, extra: str, seen: set[str]) -> set[str]:
    """Return the entries of site-packages that belong to a distribution and its dependencies."""
    seen.add(name)
    distribution = next(iter(distributions(name=name, path=[str(_PACKAGES)])))
    found = {file.parts[0] for file in distribution.files or ()}
    for requirement in map(Requirement, distribution.requires or ()):
        is_needed = requirement.marker is None or requirement.marker.evaluate({"extra": extra})
        if is_needed and requirement.name not in seen:
            found |= _files_of(requirement.name, "", seen)
    return found
