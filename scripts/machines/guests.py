"""Debian guests under QEMU's software emulation, on a network that only this process can reach."""

import os
import shlex
import shutil
import subprocess
import time
from pathlib import Path
from typing import Final

from scripts.machines.image import DISK, KERNEL, KEY
from scripts.soak.namespaces import address, leave_network

# debian.sh configures these addresses.
NUMBERS: Final = (1, 2, 3, 4)
# The limit on everything that is awaited. It is generous, because emulation is slow.
PATIENCE_SECONDS: Final = 1200

_ADMINISTRATOR: Final = 254
# With random addresses, QEMU would translate a program again each time that it runs.
_BOOT_OPTIONS: Final = (
    "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet mitigations=off no_timer_check"
    " cryptomgr.notests norandmaps"
)
_SSH_OPTIONS: Final = (
    *("User=admin", f"IdentityFile={KEY}", "IdentitiesOnly=yes", "BatchMode=yes", "LogLevel=ERROR"),
    *(
        "StrictHostKeyChecking=no",
        "UserKnownHostsFile=/dev/null",
        "KexAlgorithms=curve25519-sha256",
    ),
)


class Guest:
    """A machine with systemd, sshd and sudo. It loses power when this process exits."""

    def __init__(self, number: int, directory: Path) -> None:
        self.address = address(number)
        self._number = number
        self._disk = directory / f"guest{number}.img"
        self._console = directory / f"guest{number}.console"
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def is_on(self) -> bool:
        return self._process is not None

    def create(self) -> None:
        """Start to boot from a new disk, on which pyetcd is not installed."""
        self.power_off()
        subprocess.run(["cp", "--sparse=always", DISK, self._disk], check=True)
        command = [
            *("qemu-system-x86_64", "-accel", "tcg", "-cpu", "Westmere", "-m", "1024"),
            *("-nodefaults", "-display", "none", "-serial", f"file:{self._console}"),
            *("-kernel", str(KERNEL), "-append", _BOOT_OPTIONS, "-device", "virtio-rng-pci"),
            *("-drive", f"file={self._disk},format=raw,if=none,id=root,cache=unsafe"),
            *("-device", "nvme,drive=root,serial=root"),
            *("-netdev", f"tap,id=lan,ifname=tap{self._number},script=no,downscript=no"),
            *("-device", f"virtio-net-pci,netdev=lan,romfile=,mac=52:54:00:00:00:0{self._number}"),
        ]
        self._process = subprocess.Popen(
            ["setpriv", "--pdeathsig=KILL", *command], stdin=subprocess.DEVNULL
        )

    def power_off(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def run(self, script: str, text: str = "") -> str:
        """Run shell commands as root with `text` as their input, and return their output."""
        done = self._ssh(script, text)
        assert done.returncode == 0, f"{self.address}: {script}\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def wait_until(self, script: str = "true") -> None:
        """Wait until SSH works and the commands succeed."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while (done := self._ssh(script, "")).returncode:
            assert self._process is not None
            assert self._process.poll() is None, f"the QEMU of {self.address} has exited"
            assert time.monotonic() < deadline, f"{self.address}: {script}\n{done.stderr}"
            time.sleep(5)

    def _ssh(self, script: str, text: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["ssh", self.address, f"sudo sh -ec {shlex.quote(script)}"],
            input=text,
            capture_output=True,
            text=True,
            timeout=PATIENCE_SECONDS,
        )


def connect(directory: Path) -> list[Guest]:
    """Move this process to the guests' network, let `ssh` and `scp` log in, and return them."""
    leave_network()
    commands = [
        # With a fixed address, which would otherwise follow the ports that are up
        "link add lan address 52:54:00:00:00:fe up type bridge",
        f"address add {address(_ADMINISTRATOR)}/24 dev lan",
    ]
    for number in NUMBERS:
        commands += [f"tuntap add tap{number} mode tap", f"link set tap{number} up master lan"]
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)

    programs = directory / "bin"
    programs.mkdir()
    for name in ("ssh", "scp"):
        options = [f"-o{option}" for option in _SSH_OPTIONS]
        command = shlex.join([shutil.which(name) or name, "-F", "none", *options])
        (programs / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        (programs / name).chmod(0o755)
    os.environ["PATH"] = f"{programs}{os.pathsep}{os.environ['PATH']}"
    return [Guest(number, directory) for number in NUMBERS]
