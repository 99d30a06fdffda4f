"""Builds the system of the machines with systemd and their wheels, and keeps them in `build`."""

import os
import platform
import shutil
import tempfile
import tomllib
from collections.abc import Callable
from pathlib import Path
from typing import Final

import pytest

from scripts.harness.building import bootstrap, run, stage, wheel_options
from scripts.harness.releases import ROOT, extract

_CACHE: Final = ROOT / "build" / "machines"
SYSTEM: Final = _CACHE / "system"
KEY: Final = _CACHE / "key"

# Debian's own Python is 3.11, on which the releases up to 1.10 run. The newer one is conda-forge's.
# It is not in /opt, which each machine replaces.
_NEW_VERSION: Final = "3.15"
NEW_PYTHON: Final = f"/usr/local/conda/bin/python{_NEW_VERSION}"
NEW_PYTHON_LINK: Final = f"/usr/local/bin/python{_NEW_VERSION}"

_SUITE: Final = "bookworm"
# There is no compiler, and Debian's Python has no pip, because wheels must work without them.
_PACKAGES: Final = "systemd-sysv,systemd-container,dbus,openssh-server,sudo,python3,iproute2"
# The key is not in the home directory, which each machine replaces with one of the test.
_SETUP: Final = f"""
    ln -s {NEW_PYTHON} {NEW_PYTHON_LINK}
    useradd --create-home --shell /bin/bash --password '*' admin
    echo 'admin ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/admin
    echo 'AuthorizedKeysFile /etc/ssh/admin.pub' > /etc/ssh/sshd_config.d/admin.conf
    echo machine > /etc/hostname
    : > /etc/resolv.conf
    : > /etc/machine-id
    ln -sf /dev/null /etc/systemd/system/console-getty.service
    rm -f /etc/systemd/system/timers.target.wants/* /var/cache/apt/archives/*.deb"""


def provide_system() -> None:
    _provide(SYSTEM, f"{_SUITE} {_PACKAGES} {_SETUP}", _build_system)


def provide_wheels(commit: str) -> Path:
    """Return a directory with the wheels of a commit. PYETCD_COMPILE=1 compiles them."""
    compiles = os.environ.get("PYETCD_COMPILE", "")
    if commit != "HEAD" and extract(commit) is None:
        pytest.skip(f"git lacks {commit}")
    # Commits that change only tests or documents need no new wheels.
    built = "pyetcd", "raft", "pyproject.toml", "setup.py", "scripts/compiler"
    trees = run("git", "-C", ROOT, "ls-tree", commit, *built)
    directory = _CACHE / f"wheels-{commit}"
    _provide(directory, trees + compiles, lambda: _build_wheels(commit, directory))
    return directory


def nspawn() -> list[str]:
    """Return the command for the system's own systemd-nspawn, so that the host needs no systemd."""
    (loader,) = SYSTEM.glob("usr/lib/*-linux-gnu/ld-linux*")
    libraries = f"{loader.parent}:{loader.parent}/systemd"
    return [str(loader), "--library-path", libraries, str(SYSTEM / "usr/bin/systemd-nspawn")]


def _provide(result: Path, inputs: str, build: Callable[[], None]) -> None:
    """Build something unless it is up to date, or wait while another worker of pytest does."""
    import fcntl  # Windows lacks it, and must be able to collect the tests.

    _CACHE.mkdir(parents=True, exist_ok=True)
    with result.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        stage(result, inputs, build)


def _build_system() -> None:
    bootstrap(_SUITE, SYSTEM, f"--include={_PACKAGES}")
    prefix = Path(NEW_PYTHON).parents[1]
    _create_python(SYSTEM / prefix.relative_to("/"), _NEW_VERSION, f"--relocate-prefix={prefix}")
    run("chroot", SYSTEM, "/usr/bin/env", "-i", "PATH=/usr/sbin:/usr/bin", "sh", "-ec", _SETUP)
    KEY.unlink(missing_ok=True)
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", KEY)
    run("install", "-m", "644", f"{KEY}.pub", SYSTEM / "etc/ssh/admin.pub")


def _create_python(directory: Path, version: str, *options: str) -> None:
    shutil.rmtree(directory, ignore_errors=True)
    run(
        *("micromamba", "create", "--quiet", "--yes", f"--prefix={directory}", *options),
        *("--override-channels", "--channel=conda-forge", f"python={version}", "pip"),
    )


def _build_wheels(commit: str, directory: Path) -> None:
    """Use the oldest Python that the commit accepts, because pip chooses wheels for its own."""
    project = tomllib.loads(run("git", "-C", ROOT, "show", f"{commit}:pyproject.toml"))["project"]
    version = project["requires-python"].removeprefix(">=")
    major, minor = map(int, version.split("."))
    python = _CACHE / f"python{major}{minor}"
    _provide(python, version, lambda: _create_python(python, version))
    pip = python / "bin" / "python", "-I", "-m", "pip", "--quiet", "--disable-pip-version-check"
    shutil.rmtree(directory, ignore_errors=True)
    with tempfile.TemporaryDirectory() as scratch:
        archive, constraints = Path(scratch, "pyetcd.tar.gz"), Path(scratch, "constraints.txt")
        run("git", "-C", ROOT, "archive", "--output", archive, commit)
        constraints.write_text(
            run("git", "-C", ROOT, "show", f"{commit}:pyetcd/deployment/constraints.txt")
        )
        run(*pip, "wheel", "--no-deps", "--wheel-dir", directory, archive)
        run(
            *(*pip, "download", f"--dest={directory}"),
            f"--constraint={constraints}",
            *wheel_options(platform.machine(), (major, minor)),
            "pip",
            *directory.iterdir(),
        )
