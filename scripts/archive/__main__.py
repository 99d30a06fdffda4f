"""Builds dist/pyetcd-VERSION-linux-ARCH.tar.gz for this machine's architecture."""

import argparse
import platform
import shutil
import subprocess
import sys
from importlib.metadata import distributions
from pathlib import Path
from typing import Final

from scripts.archive import BuildError, binaries, contents
from scripts.archive.licences import add_licences
from scripts.archive.packing import pack

# DECISIONS.md explains the choice.
_PYTHON_VERSION: Final = "3.15"
_WORK: Final = contents.SOURCES / "build" / "archive"
_TOOLS: Final = ("micromamba", "gcc", "readelf", "strip", "tar")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m scripts.archive", description=__doc__)
    parser.add_argument("--python", default=_PYTHON_VERSION, help="the version of Python")
    flags = parser.parse_args()
    try:
        archive = build(flags.python)
    except (BuildError, subprocess.CalledProcessError) as error:
        sys.exit(f"cannot build the archive: {error}")
    print(f"built {archive} ({archive.stat().st_size / 1e6:.0f} MB)")


def build(python_version: str) -> Path:
    """Build from scratch, so that the archive has the latest fixes of Python and its libraries."""
    if sys.platform != "linux":
        raise BuildError("this needs Linux, with the architecture of your servers")
    if missing := [tool for tool in _TOOLS if shutil.which(tool) is None]:
        raise BuildError(f"install {' and '.join(missing)} first")
    shutil.rmtree(_WORK, ignore_errors=True)
    environment = _WORK / "python"
    print(f"compiling pyetcd for Python {python_version}, which takes ten minutes", flush=True)
    contents.create_environment(environment, python_version)
    wheel = contents.compile_wheel(environment, _WORK)
    return pack(assemble(environment, wheel), contents.SOURCES / "dist")


def assemble(environment: Path, wheel: Path) -> Path:
    """Return the directory to pack."""
    version = wheel.name.split("-")[1]
    root = _WORK / f"pyetcd-{version}-linux-{platform.machine()}"
    site_packages = contents.add_python(root, environment)
    contents.add_packages(site_packages, environment, wheel)
    (own,) = distributions(name="pyetcd-server", path=[str(site_packages)])
    for command in own.entry_points.select(group="console_scripts"):
        contents.add_command(root, command.name, command.module, command.attr)
    binaries.add_libraries(root, environment / "lib")
    for binary in binaries.find_binaries(root):
        contents.run("strip", "--strip-debug", binary)
        binaries.check_glibc(binary)
    for binary in binaries.find_binaries(site_packages):
        binaries.link_to_libraries(binary, root, environment / "bin" / "patchelf")
    contents.add_bytecode(root)
    add_licences(root, environment, site_packages)
    if b"(compiled)" not in subprocess.check_output([root / "pyetcd", "--version"]):
        raise BuildError("the result does not use its compiled modules")
    return root


if __name__ == "__main__":
    main()
