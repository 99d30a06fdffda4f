"""Builds Debian systems, and keeps them in build/containers. Functions raise CalledProcessError."""

import os
import shutil
import sys
from pathlib import Path
from typing import Final

from scripts.harness.building import PIP, PRIVATE, bootstrap, run, stage, wheel_options
from scripts.harness.releases import ROOT

CACHE: Final = ROOT / "build" / "containers"
# The files for the imitations of the base images, so that no registry is needed
BASE: Final = CACHE / "base.tar"
PYTHON: Final = CACHE / "python"
# A system with the container runtimes and the emulator, so that the host needs none of them
TOOLS: Final = CACHE / "tools"
ARM: Final = CACHE / "arm"

_PYTHON_VERSION: Final = "3.15"
_SUITE: Final = "trixie"
_PACKAGES: Final = (
    "docker.io docker-cli docker-compose iptables catatonit qemu-user"
    " containerd containernetworking-plugins iproute2"
)
_LOCK: Final = ROOT / "pyetcd" / "deployment" / "constraints.txt"


def build_tools() -> None:
    stage(TOOLS, f"{_SUITE} {_PACKAGES}", _build_tools)


def build_python() -> None:
    """Install a Python that works once `PYTHON` has been copied to /usr/local."""
    stage(PYTHON, _PYTHON_VERSION, lambda: _install_python(PYTHON, "--relocate-prefix=/usr/local"))


def arm_python() -> list[str]:
    """Return the command for an emulated ARM Python that runs the checkout's sources."""
    build_tools()
    stage(ARM, _PYTHON_VERSION + _LOCK.read_text(), _build_arm)
    emulator = f"{TOOLS}/usr/bin/qemu-aarch64", "-L", str(ARM)
    return ["env", f"PYTHONPATH={ROOT}:{ARM}/site", *emulator, f"{ARM}/python/bin/python3"]


def _build_tools() -> None:
    bootstrap(_SUITE, TOOLS)
    (TOOLS / "etc/dpkg/dpkg.cfg.d/quick").write_text("force-unsafe-io\n")
    (no_services := TOOLS / "usr/sbin/policy-rc.d").write_text("#!/bin/sh\nexit 101\n")
    no_services.chmod(0o755)
    if certificates := os.environ.get("PIP_CERT"):
        shutil.copy(certificates, TOOLS / "etc/pip-ca.crt")
        (TOOLS / "etc/pip.conf").write_text("[global]\ncert = /etc/pip-ca.crt\n")
    run("tar", "-C", TOOLS, "--exclude=*.deb", "--exclude=./usr/share/locale", "-cf", BASE, ".")
    install = f"mount -t proc proc /proc; apt-get install --yes --no-install-recommends {_PACKAGES}"
    run(
        *PRIVATE,
        "chroot",
        TOOLS,
        "/usr/bin/env",
        "-i",
        "PATH=/usr/sbin:/usr/bin",
        "sh",
        "-ec",
        install,
    )


def _build_arm() -> None:
    # Only for the C library
    bootstrap("bookworm", ARM, "--download-only", "--arch=arm64")
    for package in Path(ARM, "var/cache/apt/archives").glob("libc6_*.deb"):
        run("dpkg-deb", "--extract", package, ARM)
    _install_python(ARM / "python", "--platform=linux-aarch64")
    wanted = wheel_options("aarch64", (3, 15))
    run(*PIP, "install", f"--target={ARM}/site", *wanted, "--no-deps", f"--requirement={_LOCK}")
    # This is much faster than the emulator, although it only helps if the versions are equal.
    run(sys.executable, "-m", "compileall", "-q", ARM / f"python/lib/python{_PYTHON_VERSION}")


def _install_python(prefix: Path, option: str) -> None:
    shutil.rmtree(prefix, ignore_errors=True)
    create = "micromamba", "create", "--quiet", "--yes", "--no-pyc", "--channel=conda-forge"
    run(*create, f"--prefix={prefix}", option, f"python={_PYTHON_VERSION}")
