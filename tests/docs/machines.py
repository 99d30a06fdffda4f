"""Empty machines for a reader to deploy on, each with its own network, files and processes.

There are two back ends: `stand_in_machines.py` for CI, and `systemd_machines.py` for a release.
"""

import os
import shutil
import subprocess
import threading
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from ipaddress import ip_address
from pathlib import Path
from typing import Final

import pytest

from scripts.harness.page import Network

# Whichever test comes first on a new machine also waits for the image to be built.
_SYSTEMD: Final = pytest.param(
    "systemd",
    marks=[pytest.mark.slow, pytest.mark.extended, pytest.mark.systemd, pytest.mark.timeout(1500)],
)
# A test without either of these marks runs only on the stand-ins.
on_both: Final = pytest.mark.parametrize("machines", ["stand_ins", _SYSTEMD], indirect=True)
on_systemd: Final = pytest.mark.parametrize("machines", [_SYSTEMD], indirect=True)

MAIN_PID: Final = "$(systemctl show --property=MainPID --value pyetcd)"
UNSHARE: Final = ("unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc")


class Machines(ABC):
    """The machines on the reader's network. The reader needs `programs` in PATH.

    Besides `ssh` and `scp`, these programs are `on HOST SCRIPT`, which runs a script as root
    without logging in, and `from HOST COMMAND...`, which runs the reader's own command with that
    machine's address.
    """

    # The directories to search for the files that have been written on a machine
    written: str

    def __init__(self, network: Network, directory: Path, hosts: dict[str, str]) -> None:
        """`hosts` maps host names to addresses, for the machines to resolve."""
        self._network = network
        self._directory = directory
        self._hosts = hosts
        # The process that holds each machine's namespaces, and the directory in which it started
        self._holders: dict[str, tuple[subprocess.Popen[bytes], Path]] = {}
        self._disk_bytes = 0
        self.programs = directory / "reader"
        run = f'host=$1; shift; exec {directory}/"$host"/{{}} "$@"'.format
        write_programs(self.programs, make="", pipx="", on=run("enter"), **{"from": run("network")})
        names = "".join(f"{address} {name}\n" for name, address in hosts.items())
        (directory / "hosts").write_text(f"127.0.0.1 localhost machine\n{names}")
        # Without a fixed MAC address, that of the bridge would change with its ports.
        self._in_network(
            "ip link add name lan address 02:00:00:00:00:fe up type bridge\n"
            "ip address add 10.0.0.254/24 dev lan\n"
            "ip address add fd00::fe/64 dev lan nodad || true"
        )

    @abstractmethod
    def program(self, commit: str = "HEAD") -> Path:
        """Return a release that the machines install with pip, for `pyetcd apply --source`."""

    @abstractmethod
    def archive(self) -> Path:
        """Return the Linux archive of the sources under test."""

    @abstractmethod
    def runs(self, host: str, source: Path) -> bool:
        """Return whether a machine's running member was installed from this source."""

    @abstractmethod
    def _start(self, home: Path) -> tuple[subprocess.Popen[bytes], str]:
        """Return the result of `hold`, and a script that runs its argument on the new machine."""

    @abstractmethod
    def _wait_for_boot(self, host: str) -> None: ...

    @abstractmethod
    def _save_journal(self, host: str) -> None:
        """Bring the file `journal.txt` in a machine's home directory up to date."""

    @property
    def running(self) -> list[str]:
        return [*self._holders]

    def boot(self, *hosts: str) -> None:
        """Start empty machines. Raises PermissionError if this system does not allow that."""
        for host in hosts:
            home = self.home(host)
            (home / "layers").mkdir(parents=True, exist_ok=True)
            holder, enter = self._start(home)
            self._holders[host] = holder, home
            network = f'exec nsenter --net=/proc/{holder.pid}/ns/net "$@"'
            write_programs(home, enter=enter, network=network)
            address = ip_address(self._hosts.get(host, host))
            suffix = "/24 dev eth0" if address.version == 4 else "/64 dev eth0 nodad"
            self._in_network(
                f"ip link add name port{holder.pid} up master lan type veth"
                f" peer name eth0 netns {holder.pid}\n"
                f"{home}/network sh -ec 'ip address add {address}{suffix}; ip link set eth0 up'\n"
                "ip neighbour flush dev lan"
            )
        for host in hosts:
            self._wait_for_boot(host)
        if self._disk_bytes:
            self.resize_disks(self._disk_bytes)

    def destroy(self, host: str) -> None:
        """Cut a machine's power, and discard its disk."""
        self._save_journal(host)
        (self.home(host) / "enter").unlink()
        holder, _ = self._holders.pop(host)
        # The network goes first, so that no connection is closed properly.
        try:
            self._in_network(f"ip link delete port{holder.pid}")
        finally:
            holder.communicate()

    def change_address(self, old: str, new: str) -> None:
        self.home(new).mkdir()
        for name in ("enter", "network"):
            (self.home(old) / name).rename(self.home(new) / name)
        self._holders[new] = self._holders.pop(old)
        self.run(new, f"ip address delete {old}/24 dev eth0; ip address add {new}/24 dev eth0")

    def resize_disks(self, size_bytes: int) -> None:
        """Set the size of each machine's only disk, also for the machines that are booted later."""
        self._disk_bytes = size_bytes
        for holder, home in self._holders.values():
            spaces = f"/proc/{holder.pid}/ns"
            enter = ["nsenter", f"--mount={spaces}/mnt", f"--pid={spaces}/pid_for_children"]
            remount = ["mount", "-o", f"remount,size={size_bytes}", home / "layers"]
            subprocess.run([*enter, *remount], check=True)

    @contextmanager
    def full_disk(self, host: str) -> Iterator[None]:
        """Leave no free space during a block, not even for root. Call `resize_disks` first."""
        assert self._disk_bytes
        holder, home = self._holders[host]
        filler, is_done = Path(f"/proc/{holder.pid}/root{home}/layers/filler"), threading.Event()

        def fill() -> None:
            with filler.open("ab") as file:
                # In shrinking steps, because the member keeps writing.
                while free := shutil.disk_usage(filler).free:
                    with suppress(OSError):
                        size = filler.stat().st_size
                        os.posix_fallocate(file.fileno(), size, max(free // 2, 4096))

        def refill() -> None:
            # The member frees space by deleting its backups.
            while not is_done.wait(0.01):
                fill()

        fill()
        thread = threading.Thread(target=refill)
        thread.start()
        try:
            yield
        finally:
            is_done.set()
            thread.join()
            filler.unlink()

    def run(self, host: str, script: str, text: str = "") -> str:
        """Run a script as root with `text` as its input, and return its output."""
        command = [self.home(host) / "enter", script]
        done = subprocess.run(command, input=text, capture_output=True, text=True)
        assert done.returncode == 0, f"{host}: {script}\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def beside(self, command: list[str]) -> list[str]:
        """Return a command that runs `command` on the reader's network, with its host names."""
        script = 'mount --bind "$0" /etc/hosts; exec "$@"'
        hosts = str(self._directory / "hosts")
        return self._network.enter(["unshare", "--mount", "sh", "-ec", script, hosts, *command])

    def home(self, host: str) -> Path:
        """Return the directory in which `ssh` and `on` start, which the test can use too."""
        return self._directory / host

    def logs(self) -> dict[str, str]:
        """Return what the service has logged on each machine."""
        for host in self._holders:
            self._save_journal(host)
        paths = sorted(self._directory.glob("*/journal.txt"))
        return {path.parent.name: path.read_text() for path in paths}

    def close(self) -> None:
        for host in self.running:
            self.destroy(host)

    def _in_network(self, script: str) -> None:
        subprocess.run(self._network.enter(["sh", "-ec", script]), check=True)


def hold(command: list[str], home: Path) -> subprocess.Popen[bytes]:
    """Start a machine's first process, which prints "up", and exits when its input is closed.

    The kernel then removes the machine's processes and mounts, even if the tests were killed.
    """
    holder = subprocess.Popen(command, cwd=home, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert holder.stdout is not None
    if holder.stdout.readline() != b"up\n":
        holder.communicate()
        raise PermissionError("cannot create namespaces with overlay mounts")
    return holder


def write_programs(directory: Path, **scripts: str) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for name, script in scripts.items():
        (directory / name).write_text(f"#!/bin/sh -e\n{script}\n")
        (directory / name).chmod(0o755)
