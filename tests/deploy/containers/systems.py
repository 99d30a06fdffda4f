"""Builds Debian systems, and keeps them in build/containers. Functions raise CalledProcessError."""

import os
import shutil
import sys
from pathlib import Path
from typing import Final

from scripts.harness.building import PIP, PRIVATE, bootstrap, run, stage, wheel_options
from scripts.harness.releases import ROOT

CACHE: Final = ROOT / "build" / "containers"
# A stand-in for the image's base, so that no registry is needed
BASE: Final = CACHE / "base.tar"
# A system with the container runtimes and the emulator, so that the host needs none of them
TOOLS: Final = CACHE / "tools"
ARM: Final = CACHE / "arm"

_SUITE: Final = "trixie"
_PACKAGES: Final = (
    "docker.io docker-cli docker-compose iptables catatonit qemu-user"
    " containerd containernetworking-plugins iproute2"
)
_LOCK: Final = ROOT / "pyetcd" / "deployment" / "constraints.txt"


def build_tools() -> None:
    stage(TOOLS, f"{_SUITE} {_PACKAGES}", _build_tools)


def arm_python() -> list[str]:
    """Return the command for an emulated ARM Python that runs the checkout's sources."""
    build_tools()
    stage(ARM, _LOCK.read_text(), _build_arm)
    variables = f"PYTHONHOME={ARM}/usr", f"PYTHONPATH={ROOT}:{ARM}/site"
    emulator = f"{TOOLS}/usr/bin/qemu-aarch64", "-L", str(ARM)
    return ["env", *variables, *emulator, f"{ARM}/usr/bin/python3.11"]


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
    bootstrap("bookworm", ARM, "--download-only", "--arch=arm64", "--include=python3")
    for package in Path(ARM, "var/cache/apt/archives").glob("*.deb"):
        run("dpkg-deb", "--extract", package, ARM)
    wanted = wheel_options("aarch64", (3, 11))
    run(*PIP, "install", f"--target={ARM}/site", *wanted, "--no-deps", f"--requirement={_LOCK}")
    # This is much faster than the emulator, although it only helps if the versions are equal.
    run(
        sys.executable,
        "-m",
        "compileall",
        "-q",
        ARM / "usr/lib/python3.11",
        "-x",
        "lib2to3|sitecustomize",
    )
