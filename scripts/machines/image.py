"""Builds the guests' disk image and the wheels to install, and keeps them in build/machines.

Emulation is about ten times slower than this machine, so as much as possible happens in a chroot.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from scripts.harness.releases import RELEASES, ROOT

CACHE: Final = ROOT / "build" / "machines"
DISK: Final = CACHE / "disk.img"
KERNEL: Final = CACHE / "kernel"
KEY: Final = CACHE / "key"
# Release 1.4, the last one without `pyetcd apply`
OLD_COMMIT: Final = RELEASES["1.4.0"]
SUITE: Final = "bookworm"
PYTHON_VERSION: Final = (3, 11)
# Directories in the image. One has release 1.4 as its own install.sh would leave it in /opt/pyetcd,
# and the other what today's install.sh would build in /opt/pyetcd-releases.
OLD_PROGRAM: Final = "/srv/pyetcd"
PREBUILT: Final = "/srv/pyetcd-releases"

_SYSTEM: Final = CACHE / "system"
_SETUP: Final = Path(__file__).with_name("debian.sh")
_PIP: Final = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")
_PLATFORMS: Final = ("manylinux2014", *(f"manylinux_2_{minor}" for minor in range(17, 37)))


class Wheels(NamedTuple):
    """Directories for `pyetcd apply --source`."""

    old: Path
    new: Path


def build(say: Callable[[str], None], *, is_compiled: bool) -> Wheels:
    """Bring the image up to date with HEAD. Raises CalledProcessError."""

    def stage(name: str, inputs: str, action: Callable[[], None]) -> None:
        stamp = CACHE / f"{name}.stamp"
        if not stamp.exists() or stamp.read_text() != inputs:
            say(f"building {stamp.with_suffix('')}")
            stamp.unlink(missing_ok=True)
            action()
            stamp.write_text(inputs)

    CACHE.mkdir(parents=True, exist_ok=True)
    wheels = Wheels(CACHE / "old-wheels", CACHE / "new-wheels")
    # Commits that change only tests or documents need no new image.
    built = "pyetcd", "raft", "pyproject.toml", "setup.py", "scripts/compiler"
    trees = _run("git", "-C", ROOT, "ls-tree", "HEAD", *built)
    old, new = (f"{sources} {is_compiled}" for sources in (OLD_COMMIT, trees))
    setup = f"{SUITE} {_SETUP.read_text()}"
    stage("system", SUITE, _bootstrap)
    stage("packages", setup, _install_packages)
    stage(wheels.old.name, old, lambda: _build_wheels(OLD_COMMIT, wheels.old, is_compiled))
    stage(wheels.new.name, new, lambda: _build_wheels("HEAD", wheels.new, is_compiled))
    stage("old-program", f"{setup} {old}", lambda: _install_old_program(wheels.old))
    stage("disk", f"{setup} {old} {new}", lambda: _pack(wheels))
    return wheels


def _bootstrap() -> None:
    shutil.rmtree(_SYSTEM, ignore_errors=True)
    _run("unshare", "--mount", "debootstrap", "--variant=minbase", SUITE, _SYSTEM)


def _install_packages() -> None:
    shutil.copyfile("/etc/resolv.conf", _SYSTEM / "etc/resolv.conf")
    _chroot(_SETUP.read_text())
    (_SYSTEM / "etc/resolv.conf").unlink()
    shutil.copyfile(max(_SYSTEM.glob("boot/vmlinuz-*")), KERNEL)
    if not KEY.exists():
        _run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", KEY)
    _run("install", "-D", "-m", "644", f"{KEY}.pub", _SYSTEM / "home/admin/.ssh/authorized_keys")


def _build_wheels(commit: str, directory: Path, is_compiled: bool) -> None:
    shutil.rmtree(directory, ignore_errors=True)
    with tempfile.TemporaryDirectory() as scratch:
        archive = Path(scratch, "pyetcd.tar.gz")
        _run("git", "-C", ROOT, "archive", "--output", archive, commit)
        variable = f"PYETCD_COMPILE={'1' if is_compiled else ''}"
        _run("env", variable, *_PIP, "wheel", "--no-deps", "--wheel-dir", directory, archive)
    _run(
        *(*_PIP, "download", f"--dest={directory}", "--only-binary=:all:"),
        f"--constraint={ROOT / 'pyetcd/deployment/constraints.txt'}",
        f"--python-version={'.'.join(map(str, PYTHON_VERSION))}",
        *(f"--platform={platform}_x86_64" for platform in _PLATFORMS),
        "pip",
        *directory.iterdir(),
    )


def _install_old_program(wheels: Path) -> None:
    _chroot(
        f"""rm -rf /opt/pyetcd {OLD_PROGRAM}
        python3 -m venv --without-pip /opt/pyetcd
        PYTHONPATH=$(echo /mnt/pip-*.whl) /opt/pyetcd/bin/python -m pip install --quiet \
            --no-cache-dir --no-index --find-links /mnt pyetcd-server
        mv /opt/pyetcd {OLD_PROGRAM}""",
        mounted=wheels,
    )


def _pack(wheels: Wheels) -> None:
    """Let install.sh build both programs, remove its other traces, and create the disk."""
    with tempfile.TemporaryDirectory() as scratch:
        _run(
            *("env", f"XDG_CONFIG_HOME={scratch}", sys.executable, "-m", "pyetcd", "init"),
            *("scratch=localhost", f"--dir={scratch}/cluster"),
        )
        for directory in wheels:
            shutil.copytree(directory, Path(scratch, directory.name))
        _chroot(
            f"""rm -rf /opt/pyetcd-releases
            [ ! -e {PREBUILT} ] || mv {PREBUILT} /opt/pyetcd-releases
            mkdir {PREBUILT}
            for wheels in /mnt/*-wheels; do
                sh /mnt/cluster/scratch/install.sh --prepare $wheels
                mv "$(realpath /opt/pyetcd-releases/prepared)" {PREBUILT}
            done
            rm -r /opt/pyetcd-releases /var/backups/pyetcd
            userdel pyetcd""",
            mounted=Path(scratch),
        )
    DISK.unlink(missing_ok=True)
    _run("mke2fs", "-q", "-t", "ext4", "-E", "lazy_itable_init=0", "-d", _SYSTEM, DISK, "4G")


def _chroot(script: str, mounted: Path | None = None) -> None:
    """Run a script in the system, where `mounted` is /mnt. No mount or process outlives it."""
    bind = ["sh", "-ec", 'mount --bind "$0" "$1"; shift; exec "$@"', mounted, _SYSTEM / "mnt"]
    proxies = [f"{name}={text}" for name, text in os.environ.items() if name.endswith("_proxy")]
    _run(
        *("unshare", "--mount", "--pid", "--fork", "--kill-child", f"--mount-proc={_SYSTEM}/proc"),
        *map(str, bind if mounted else ()),
        "chroot",
        _SYSTEM,
        *("env", "-i", "PATH=/usr/sbin:/usr/bin", "SYSTEMD_OFFLINE=1", *proxies),
        *("sh", "-ec", script),
    )


def _run(*command: str | Path) -> str:
    return subprocess.run(
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=True,
    ).stdout
