"""Installs conda-forge's Python for Windows into build/wine, and runs it under Debian's Wine."""

import os
import shutil
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from scripts.laptops.packages import DEPENDENCIES, LOCK, ROOT, pip

_WINE: Final = Path("/usr/lib/wine/wine64")
_SERVER: Final = _WINE.with_name("wineserver")
# It reserves the addresses that Windows programs need. Without it, a program fails to start
# whenever Linux happens to place the heap there.
_PRELOADER: Final = _WINE.with_name("wine64-preloader")
_HOME: Final = ROOT / "build/wine"
_PYTHON: Final = _HOME / "python"
# Not every copy of conda-forge has 3.15 for Windows, so 3.14 is accepted in its place.
_REQUIREMENT: Final = "python>=3.14,<3.16"
# Wine 8 lacks VariantToString, which `_wmi` calls, and CopyFile2. Python also works without both.
_SITE: Final = """import sys, _winapi
sys.modules["_wmi"] = None
del _winapi.CopyFile2
"""
_ENVIRONMENT: Final = {
    "WINEPATH": f"Z:{_PYTHON}/Library/bin",
    "WINEDEBUG": "-all",
    # Neither offer to download .NET and a browser, nor create menus, nor wait in a debugger. The
    # mount manager would be asked about every file.
    "WINEDLLOVERRIDES": "mscoree,mshtml,winemenubuilder.exe,winedbg.exe,mountmgr.sys=",
    "LANG": "C.UTF-8",
    "HOME": str(_HOME),
    "PATH": os.defpath,
}


@contextmanager
def session() -> Iterator[None]:
    """Keep Wine running during the block, and then kill whatever runs in our prefix."""
    if not (_WINE.exists() and _PRELOADER.exists() and shutil.which("micromamba")):
        sys.exit(
            "this needs micromamba and Wine: "
            "apt-get install --no-install-recommends wine64 wine64-preloader"
        )
    _HOME.mkdir(parents=True, exist_ok=True)
    # Not in the checkout, where setuptools would follow the prefix's link to the root directory.
    prefix = TemporaryDirectory(prefix="wine-prefix-", ignore_cleanup_errors=True)
    _ENVIRONMENT["WINEPREFIX"] = prefix.name
    subprocess.run([_SERVER, "--persistent"], env=_ENVIRONMENT, check=True)
    try:
        # Wine's services inherit the output of the first program, and would keep a pipe open.
        with (_HOME / "boot.log").open("wb") as log:
            command = _WINE, "cmd", "/c", "exit"
            subprocess.run(command, env=_ENVIRONMENT, stdout=log, stderr=log, check=True)
        yield
    finally:
        subprocess.run([_SERVER, "--kill"], env=_ENVIRONMENT)
        prefix.cleanup()


def python(*arguments: str) -> int:
    """Run Windows' Python in the checkout, and return its exit status."""
    # It fails to start under Wine if its output is a file, so pass that through a pipe.
    with subprocess.Popen(
        [_WINE, _PYTHON / "python.exe", *arguments],
        cwd=ROOT,
        env=_ENVIRONMENT,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        bufsize=0,
    ) as process:
        assert process.stdout is not None
        while output := process.stdout.read(4096):
            sys.stdout.buffer.write(output.replace(b"\r", b""))
            sys.stdout.flush()
    return process.returncode


def install_python(tools: list[str]) -> None:
    """Install Python with pyetcd's dependencies and `tools`, unless they are already there."""
    # This machine's pip is much faster, but evaluates markers for Linux.
    packages = [each for each in DEPENDENCIES if not each.startswith("uvloop")]
    packages += ["colorama", *tools]
    wanted, stamp = (
        {_REQUIREMENT, *packages, *LOCK.read_text().splitlines()},
        _PYTHON / "installed.txt",
    )
    if stamp.exists() and wanted <= set(stamp.read_text().splitlines()):
        return
    shutil.rmtree(_PYTHON, ignore_errors=True)
    create = ["micromamba", "create", "--quiet", "--yes", "--platform=win-64"]
    create += [f"--prefix={_PYTHON}", "--channel=conda-forge", _REQUIREMENT]
    subprocess.run(create, check=True)
    (_PYTHON / "bcryptprimitives.dll").write_bytes(_random_library())
    options = ["--platform=win_amd64", f"--python-version={_version()}", "--only-binary=:all:"]
    options += ["--no-compile", f"--constraint={LOCK}", f"--target={_PYTHON}/Lib/site-packages"]
    pip(sys.executable, "install", *options, *packages)
    (_PYTHON / "Lib/site-packages/sitecustomize.py").write_text(_SITE)
    stamp.write_text("\n".join(sorted(wanted)))


def install_pyetcd() -> None:
    """Build the wheel, and let Windows' pip install it, which also checks its dependencies."""
    with TemporaryDirectory(dir=_HOME) as folder:
        # Build from a copy, because other builds may be writing to the checkout's egg-info.
        source = Path(folder, "source")
        for name in ("raft", "pyetcd"):
            shutil.copytree(ROOT / name, source / name, ignore=shutil.ignore_patterns("*.pyc"))
        for name in ("pyproject.toml", "setup.py", "README.md", "LICENSE"):
            shutil.copy(ROOT / name, source)
        pip(sys.executable, "wheel", "--no-deps", "--no-build-isolation", "-w", folder, source)
        for pattern in ("raft", "pyetcd*"):
            for installed in (_PYTHON / "Lib/site-packages").glob(pattern):
                shutil.rmtree(installed)
        (wheel,) = Path(folder).glob("*.whl")
        options = ["--quiet", "--no-index", "--no-compile", "--no-warn-script-location"]
        if _version() == "3.14":
            print("warning: testing on Python 3.14, because conda-forge offers no 3.15 for Windows")
            options.append("--ignore-requires-python")
        if python("-P", "-m", "pip", "install", *options, f"Z:{wheel}"):
            sys.exit("pip could not install the wheel under Wine")


def _version() -> str:
    """Return the version of the installed Python, such as 3.15."""
    (library,) = _PYTHON.glob("python3??.dll")
    return f"3.{library.stem[-2:]}"


def _random_library() -> bytes:
    """Return a DLL with ProcessPrng, which wheels written in Rust need and Wine 8 lacks.

    It has no code. Its only export is forwarded to an older function with the same arguments.
    """
    page, block = 0x1000, 0x200  # the alignments in memory and in the file
    image = bytearray(2 * block)
    optional, section = 0x58, 0x148  # the offsets of these two headers
    for offset, layout, *values in (
        (0, "2s58xI", b"MZ", 0x40),
        # x86-64, one section, an executable DLL
        (0x40, "4sHH12xHH", b"PE", 0x8664, 1, section - optional, 0x2022),
        (optional, "H", 0x20B),  # 64 bits
        (optional + 24, "QII", 0x1_8000_0000, page, block),  # base address and alignments
        (optional + 40, "H6xH", 6, 6),  # the oldest version of Windows
        (optional + 56, "II4xHH", 2 * page, block, 3, 0x160),  # sizes, console, relocatable
        (optional + 108, "III", 16, page, block),  # The exports fill the section.
        (section, "8s4I12xI", b".edata", block, page, block, block, 0x4000_0040),
        # The export directory, its three tables with one row each, and their strings
        (block + 12, "7I", page + 64, 1, 1, 1, page + 40, page + 44, page + 48),
        (block + 40, "IIH", page + 128, page + 96, 0),
        (block + 64, "32s32s", b"bcryptprimitives.dll", b"ProcessPrng"),
        (block + 128, "32s", b"advapi32.SystemFunction036"),
    ):
        struct.pack_into(f"<{layout}", image, offset, *values)
    return bytes(image)
