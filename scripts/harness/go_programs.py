"""Builds the programs in `go_client`, which use etcd's Go client."""

import shutil
import subprocess
from pathlib import Path
from typing import Final

MODULE: Final = Path(__file__).with_name("go_client")


class CannotBuild(Exception):
    """Go is missing, or has failed."""


def build(name: str, directory: Path) -> Path:
    """Build a program in `directory`, and return its path. This may download Go modules."""
    if shutil.which("go") is None:
        raise CannotBuild("Go is not installed")
    program = directory / name
    command = ["go", "build", "-buildvcs=false", "-o", str(program), f"./{name}"]
    if subprocess.run(command, cwd=MODULE, check=False).returncode:
        raise CannotBuild(f"Go cannot build {MODULE / name}")
    return program
