"""Spells commands so that they work in another terminal, however pyetcd was installed."""

import json
import os
import shutil
import sys
import sysconfig
from importlib.metadata import distribution
from pathlib import Path
from typing import Final

from pyetcd.base.system import probe, shell

_DISTRIBUTION: Final = "pyetcd-server"
_MODULES: Final = {"pyetcd": "pyetcd", "pyetcdctl": "pyetcd.ctl"}


def command_for(program: str) -> str:
    """Return what the user must type to run this installation's `pyetcd` or `pyetcdctl`."""
    return shell.join(_words(program))


def _words(program: str) -> list[str]:
    # uvx sets this variable, and keeps its environments in a cache.
    if "UV" in os.environ and _is_in_cache(Path(sys.prefix)):
        return ["uvx", "--from", _source(), program]
    installed = shutil.which(program, path=sysconfig.get_path("scripts"))
    if installed is None:
        return [sys.executable, "-m", _MODULES[program]]
    script = Path(installed)
    on_path = shutil.which(program)
    if on_path and script.samefile(on_path):
        # A virtual environment is only active in this terminal, unlike the links that pipx creates.
        if sys.prefix == sys.base_prefix or not script.parent.samefile(Path(on_path).parent):
            return [program]
    if Path.cwd() in script.parent.parents:
        script = script.relative_to(Path.cwd())
    return [str(script.with_suffix(""))]


def _is_in_cache(directory: Path) -> bool:
    return any(probe.exists(parent / "CACHEDIR.TAG") for parent in directory.parents)


def _source() -> str:
    """Return where this package was installed from, as its installer recorded it (PEP 610)."""
    record = json.loads(distribution(_DISTRIBUTION).read_text("direct_url.json") or "{}")
    source: str = record.get("url", _DISTRIBUTION)
    if repository := record.get("vcs_info"):
        source = f"{repository['vcs']}+{source}"
        if revision := repository.get("requested_revision"):
            source += f"@{revision}"
    return source
