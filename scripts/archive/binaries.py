"""Finds the shared libraries that the archive needs, and checks what it expects of a machine."""

import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Final

from scripts.archive import BuildError

# The oldest glibc that the archive supports is 2.28, that of Debian 10 and RHEL 8.
GLIBC_MINOR: Final = 28
_GLIBC_LIBRARY: Final = re.compile(r"(lib(c|dl|m|pthread|resolv|rt|util)|ld-linux.*)\.so\.\d")


def find_binaries(root: Path) -> list[Path]:
    return [path for path in sorted(root.rglob("*")) if _is_binary(path)]


def add_libraries(root: Path, libraries: Path) -> None:
    """Copy what the binaries need besides glibc to `lib`."""
    pending = find_binaries(root)
    present = {path.name for path in pending}
    while pending:
        binary = pending.pop()
        for name in _needed(binary):
            if name in present or _GLIBC_LIBRARY.fullmatch(name):
                continue
            if not (libraries / name).exists():
                raise BuildError(f"{binary} needs {name}, which is not in {libraries}")
            present.add(name)
            pending.append(Path(shutil.copy(libraries / name, root / "lib")))


def link_to_libraries(binary: Path, root: Path, patchelf: Path) -> None:
    """Make a wheel's binary use the libraries in `lib`, which it expects the machine to have."""
    if any((root / "lib" / name).exists() for name in _needed(binary)):
        path = f"$ORIGIN/{os.path.relpath(root / 'lib', binary.parent)}"
        subprocess.run([patchelf, "--force-rpath", "--add-rpath", path, binary], check=True)


def check_glibc(binary: Path) -> None:
    needs = _read_elf("--version-info", binary).partition("Version needs section")[2]
    for version in re.findall(r"Name: GLIBC_(\S+)", needs):
        # Versions without a number, such as ABI_DT_RELR, are all more recent.
        if not version.startswith("2.") or int(version.split(".")[1]) > GLIBC_MINOR:
            raise BuildError(
                f"{binary} needs glibc {version}, but the archive must run on 2.{GLIBC_MINOR}; if"
                " it is a module of pyetcd, build on an older distribution, such as Debian 12"
            )


def _needed(binary: Path) -> list[str]:
    return re.findall(r"\(NEEDED\).*\[(.+)\]", _read_elf("--dynamic", binary))


def _is_binary(path: Path) -> bool:
    if path.is_symlink() or not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(4) == b"\x7fELF"


def _read_elf(option: str, binary: Path) -> str:
    return subprocess.check_output(["env", "LC_ALL=C", "readelf", "-W", option, binary], text=True)
