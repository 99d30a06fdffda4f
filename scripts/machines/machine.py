"""Debian machines as systemd-nspawn containers. They work only inside the sandbox."""

import ctypes
import os
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from scripts.machines import image, sandbox
from scripts.soak.namespaces import address

# The limit on everything that is awaited
PATIENCE_SECONDS: Final = 120

_DISK_SIZE: Final = "1G"
_NSPAWN_OPTIONS: Final = (
    *("--quiet", "--boot", "--register=no", "--keep-unit", "--console=passive"),
    *("--resolv-conf=off", "--timezone=off", "--link-journal=no"),
)


class Machine:
    """A machine with systemd, sshd and sudo, whose disk is in memory."""

    def __init__(self, number: int, directory: Path) -> None:
        self.address = address(number)
        self._number = number
        # Of its container, its cgroup, its network namespace and its port on the bridge
        self._name = f"machine{number}"
        self._disk = directory / self._name
        self._cgroup = sandbox.CGROUPS / self._name
        self._process: subprocess.Popen[bytes] | None = None
        # Where its files are, even while it is off
        self.root = self._disk / "root"

    @property
    def is_on(self) -> bool:
        return self._process is not None

    def create(self) -> None:
        """Start to boot from a new disk, on which pyetcd is not installed."""
        self.power_off()
        # Without xino, a directory gets a new inode number when it leaves the cache, and tar fails.
        _on_host(
            f"""! mountpoint -q "$0" || umount --recursive "$0"
            mkdir -p "$0"; mount -t tmpfs -o size={_DISK_SIZE} disk "$0"; cd "$0"
            mkdir lower upper work root; mount --bind "$1" lower
            mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work,xino=on overlay root""",
            self._disk,
            image.SYSTEM,
        )
        self.power_on()

    def power_on(self) -> None:
        """Start to boot."""
        name, mac = self._name, f"02:00:00:00:00:{self._number:02x}"
        _on_host(
            f"""ip netns add {name}
            ip link add {name} type veth peer name eth0 address {mac} netns {name}
            ip link set {name} up master {sandbox.BRIDGE}
            ip -n {name} address add {self.address}/24 dev eth0
            ip -n {name} link set eth0 up
            ip -n {name} link set lo up"""
        )
        command = [
            *("env", "-i", "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1", *image.nspawn(), *_NSPAWN_OPTIONS),
            f"--directory={self.root}",
            f"--machine={name}",
            f"--network-namespace-path=/run/netns/{name}",
        ]
        self._process = sandbox.start_in(self._cgroup, command, self._disk.with_suffix(".console"))

    def power_off(self) -> None:
        """Stop at once. The network goes first, so that no connection is closed properly."""
        if self._process is not None:
            _on_host(f"ip link delete {self._name}; ip netns delete {self._name}")
            sandbox.remove_cgroup(self._cgroup)
            self._process.wait()
            self._process = None
            shutil.rmtree(f"/run/systemd/nspawn/propagate/{self._name}", ignore_errors=True)

    def wait_for_boot(self) -> None:
        self.wait_until("systemctl is-active multi-user.target")

    def reboot(self) -> None:
        """Shut down properly, and boot again."""
        assert self._process is not None
        self._process.terminate()
        self._process.wait(PATIENCE_SECONDS)
        self.power_off()
        self.power_on()
        self.wait_for_boot()

    @contextmanager
    def full_disk(self) -> Iterator[None]:
        """Leave no free space during a block, not even for root."""
        filler, is_done = self._disk / "filler", threading.Event()

        def fill() -> None:
            with filler.open("ab") as file:
                # In shrinking steps, because the member keeps writing.
                while free := shutil.disk_usage(self._disk).free:
                    size = filler.stat().st_size
                    with suppress(OSError):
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

    def run(self, script: str, text: str = "") -> str:
        """Run shell commands as root with `text` as their input, and return their output.

        This does not log in, so the journal shows only the administrator's sessions.
        """
        done = self._enter(script, text)
        assert done.returncode == 0, f"{self.address}: {script}\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def wait_until(self, script: str) -> None:
        """Wait until shell commands succeed."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while (done := self._enter(script, "")).returncode:
            assert self._process is not None
            assert self._process.poll() is None, f"{self.address} has stopped; see its console"
            assert time.monotonic() < deadline, f"{self.address}: {script}\n{done.stderr}"
            time.sleep(0.5)

    def connect(self, host: str, port: int) -> socket.socket:
        """Open a connection from this machine's address."""

        def in_its_network() -> socket.socket:
            with open(f"/run/netns/{self._name}") as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
            return socket.create_connection((host, port), PATIENCE_SECONDS)

        # The namespace changes only for that thread.
        with ThreadPoolExecutor() as pool:
            return pool.submit(in_its_network).result()

    def service(self, name: str) -> str:
        """Return a property of pyetcd's service."""
        return self.run(f"systemctl show --property={name} --value pyetcd")

    def environment(self) -> list[str]:
        """Return the variables of the running member, as NAME=VALUE."""
        return self.run(f"cat /proc/{self.service('MainPID')}/environ").split("\0")

    def _enter(self, script: str, text: str) -> subprocess.CompletedProcess[str]:
        enter = """systemd=$(head -n 1 "$0/payload/init.scope/cgroup.procs")
            exec nsenter --all --target "$systemd" env -i PATH="$1" sh -ec "$2" """
        return subprocess.run(
            ["sh", "-ec", enter, self._cgroup, "/usr/local/bin:/usr/sbin:/usr/bin", script],
            input=text,
            capture_output=True,
            text=True,
            timeout=PATIENCE_SECONDS,
        )


def _on_host(script: str, *arguments: Path) -> None:
    subprocess.run(["sh", "-ec", script, *arguments], check=True)
