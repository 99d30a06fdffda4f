"""Builds the machines' system and the wheels to install, and keeps them in build/machines."""

import platform
import shutil
import tempfile
from pathlib import Path
from typing import Final

from scripts.harness.building import PIP, bootstrap, run, stage, wheel_options
from scripts.harness.releases import PREVIOUS, RELEASES, ROOT

CACHE: Final = ROOT / "build" / "machines"
SYSTEM: Final = CACHE / "system"
KEY: Final = CACHE / "key"
# Directories for `pyetcd apply --source`
OLD_WHEELS: Final = CACHE / "old-wheels"
NEW_WHEELS: Final = CACHE / "new-wheels"
OLD_COMMIT: Final = RELEASES[PREVIOUS]
PYTHON_VERSION: Final = (3, 11)

_SUITE: Final = "bookworm"
# There is neither a compiler nor pip, because a directory of wheels must work without them.
_PACKAGES: Final = "systemd-sysv,systemd-container,dbus,openssh-server,sudo,python3,iproute2"
_SETUP: Final = """
    id admin || useradd --create-home --shell /bin/bash --password '*' admin
    echo 'admin ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/admin
    echo machine > /etc/hostname
    echo 127.0.0.1 localhost machine > /etc/hosts
    : > /etc/resolv.conf
    : > /etc/machine-id
    ln -sf /dev/null /etc/systemd/system/console-getty.service
    rm -f /etc/systemd/system/timers.target.wants/* /var/cache/apt/archives/*.deb"""


def build(*, is_compiled: bool) -> None:
    """Bring the system and the wheels up to date with HEAD. Raises CalledProcessError."""
    # Commits that change only tests or documents need no new wheels.
    built = "pyetcd", "raft", "pyproject.toml", "setup.py", "scripts/compiler"
    trees = run("git", "-C", ROOT, "ls-tree", "HEAD", *built)
    old, new = (f"{sources} {is_compiled}" for sources in (OLD_COMMIT, trees))
    stage(
        SYSTEM, f"{_SUITE} {_PACKAGES}", lambda: bootstrap(_SUITE, SYSTEM, f"--include={_PACKAGES}")
    )
    _set_up()
    stage(OLD_WHEELS, old, lambda: _build_wheels(OLD_COMMIT, OLD_WHEELS, is_compiled))
    stage(NEW_WHEELS, new, lambda: _build_wheels("HEAD", NEW_WHEELS, is_compiled))


def nspawn() -> list[str]:
    """Return the command for the system's own systemd-nspawn, so that the host needs no systemd."""
    (loader,) = SYSTEM.glob("usr/lib/*-linux-gnu/ld-linux*")
    libraries = f"{loader.parent}:{loader.parent}/systemd"
    return [str(loader), "--library-path", libraries, str(SYSTEM / "usr/bin/systemd-nspawn")]


def _set_up() -> None:
    run("chroot", SYSTEM, "/usr/bin/env", "-i", "PATH=/usr/sbin:/usr/bin", "sh", "-ec", _SETUP)
    if not KEY.exists():
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", KEY)
    run("install", "-D", "-m", "644", f"{KEY}.pub", SYSTEM / "home/admin/.ssh/authorized_keys")


def _build_wheels(commit: str, directory: Path, is_compiled: bool) -> None:
    shutil.rmtree(directory, ignore_errors=True)
    with tempfile.TemporaryDirectory() as scratch:
        archive, constraints = Path(scratch, "pyetcd.tar.gz"), Path(scratch, "constraints.txt")
        run("git", "-C", ROOT, "archive", "--output", archive, commit)
        constraints.write_text(
            run("git", "-C", ROOT, "show", f"{commit}:pyetcd/deployment/constraints.txt")
        )
        variable = f"PYETCD_COMPILE={'1' if is_compiled else ''}"
        run("env", variable, *PIP, "wheel", "--no-deps", "--wheel-dir", directory, archive)
        run(
            *(*PIP, "download", f"--dest={directory}"),
            f"--constraint={constraints}",
            *wheel_options(platform.machine(), PYTHON_VERSION),
            "pip",
            *directory.iterdir(),
        )
