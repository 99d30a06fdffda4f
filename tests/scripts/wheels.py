"""Builds wheels, and installs them as a user would, but without a network."""

import os
import subprocess
import sys
import tarfile
import venv
import zipfile
from collections.abc import Iterable
from importlib.metadata import PathDistribution, distribution
from pathlib import Path

from packaging.requirements import Requirement

ROOT = Path(__file__).parents[2]


def user_variables() -> dict[str, str]:
    """Return the environment variables, without those that could lead Python to the checkout."""
    return {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}


def pip(*arguments: str | Path, **variables: str) -> None:
    """Run pip without a network."""
    command = [sys.executable, "-m", "pip", "--quiet", *arguments]
    subprocess.run(command, check=True, env=user_variables() | {"PIP_NO_INDEX": "1"} | variables)


def make_wheel(source: Path, directory: Path, **variables: str) -> Path:
    options = ["--no-deps", "--no-build-isolation", "--wheel-dir", directory]
    pip("wheel", *options, source, **variables)
    (path,) = directory.iterdir()
    with zipfile.ZipFile(path) as wheel:
        files = {name.partition(".dist-info/")[2]: name for name in wheel.namelist()}
        assert wheel.read(files["licenses/LICENSE"]) == (ROOT / "LICENSE").read_bytes()
        assert len(wheel.read(files["METADATA"]).partition(b"\n\n")[2]) > 200  # the description
    return path


def make_source_archive(source: Path, directory: Path) -> Path:
    command = [sys.executable, "-m", "hatchling", "build", "-t", "sdist", "-d", directory]
    subprocess.run(command, cwd=source, check=True, env=user_variables())
    (path,) = directory.iterdir()
    with tarfile.open(path) as archive:
        assert all(member.isfile() for member in archive)  # uv rejects links that leave it.
    return path


class Environment:
    """A virtual environment with one wheel, the dependencies that it declares, and nothing else."""

    def __init__(self, directory: Path, wheel: Path, *, only_dependencies: bool = False) -> None:
        venv.create(directory, symlinks=True)
        self._directory = directory
        (self._packages,) = directory.glob("lib/python*/site-packages")
        self._linked: set[str] = set()
        self.install(wheel, only_dependencies=only_dependencies)

    def install(self, wheel: Path, *, only_dependencies: bool = False) -> None:
        with zipfile.ZipFile(wheel) as archive:
            (info,) = (path for path in zipfile.Path(archive).iterdir() if "dist-info" in path.name)
            self._link(PathDistribution(info).requires or ())
        if not only_dependencies:
            self.pip("install", "--no-compile", wheel)

    def pip(self, *arguments: str | Path) -> None:
        pip("--python", self._directory / "bin" / "python", *arguments)

    def run(self, program: str, *arguments: str | Path) -> str:
        """Run one of the environment's programs outside the checkout, and return its output."""
        programs = self._directory / "bin"
        return subprocess.check_output(
            [programs / program, *arguments],
            cwd=self._directory,
            env=user_variables() | {"PATH": f"{programs}{os.pathsep}{os.defpath}"},
            text=True,
        )

    def _link(self, requirements: Iterable[str]) -> None:
        """Borrow distributions, and their own dependencies, from the environment of the tests."""
        for requirement in map(Requirement, requirements):
            if requirement.marker and not requirement.marker.evaluate({"extra": ""}):
                continue
            installed = distribution(requirement.name)
            if installed.name in self._linked:
                continue
            self._linked.add(installed.name)
            for file in installed.files or ():
                if ".." not in file.parts and Path(file.locate()).exists():
                    (self._packages / file).parent.mkdir(exist_ok=True, parents=True)
                    (self._packages / file).symlink_to(file.locate())
            self._link(installed.requires or ())
