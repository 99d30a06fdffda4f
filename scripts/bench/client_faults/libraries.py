"""The client libraries, and the processes of their drivers."""

import os
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from threading import Thread
from typing import Final, NamedTuple

from scripts.bench.client_faults.outcomes import Report
from scripts.harness.processes import wait_for

ROOT: Final = Path(__file__).parents[3]
BUILD: Final = ROOT / "build/drivers"
GO_DRIVER: Final = f"{BUILD}/driver"
_PACKAGE: Final = "scripts.bench.client_faults.drivers"


class Library(NamedTuple):
    """A column of the table."""

    name: str
    command: list[str]
    # The directory in `BUILD` into which `make drivers` installs it
    folder: str = ""
    clients: int = 3
    # The server that it is compared on
    rival: str = "etcd"
    # Whether it works with TLS and passwords
    can_be_secure: bool = True
    # Whether it watches `KEY` and attaches keys to its leases
    uses_key: bool = True
    # Whether its deadline outlasts every fault
    is_patient: bool = False

    def is_installed(self) -> bool:
        return not self.folder or (BUILD / self.folder / "installed.stamp").exists()


def _python(folder: str, module: str) -> list[str]:
    return [f"{BUILD}/{folder}/bin/python", "-E", "-m", f"{_PACKAGE}.{module}"]


def _patroni(version: str, folder: str, api: str) -> Library:
    backend, rival = {"v2": ("etcd", "etcd-v2"), "v3": ("etcd3", "etcd")}[api]
    command = ["env", f"BACKEND={backend}", *_python(folder, "patroni_driver")]
    return Library(f"Patroni {version} {api}", command, folder, 9, rival, uses_key=False)


# These flags reduce the CPU time of a short run.
_JAVA: Final = [
    "java",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-XX:-UsePerfData",
    "-Xverify:none",
]

LIBRARIES: Final = {
    library.name: library
    for library in (
        Library("Go", [GO_DRIVER]),
        Library(
            "patient Go", [GO_DRIVER, "-timeout=60s", "-ttl=15", "-require-leader"], is_patient=True
        ),
        Library("jetcd", [*_JAVA, "-cp", f"{BUILD}/java/*", "Driver"], "java"),
        Library("Node", ["node", f"{BUILD}/node/driver.js"], "node"),
        Library("aetcd", _python("newest", "aetcd_driver"), "newest", can_be_secure=False),
        Library("etcd3gw", _python("newest", "etcd3gw_driver"), "newest"),
        Library("pyetcd", [sys.executable, "-m", f"{_PACKAGE}.pyetcd_driver"]),
        # It lists the members before it logs in, which etcd 3.7 refuses too.
        _patroni("3.0", "debian12", "v3")._replace(can_be_secure=False),
        _patroni("4.1", "newest", "v3"),
        _patroni("3.0", "debian12", "v2"),
        _patroni("4.1", "newest", "v2"),
    )
}


class DriverFailed(Exception):
    """A driver has not worked, so its reports say nothing about the server."""


class Driver:
    """A running driver. Its reports and its error output are also saved in `directory`."""

    def __init__(
        self, library: Library, urls: list[str], variables: Mapping[str, str], directory: Path
    ) -> None:
        self.library = library
        self.key = library.name.replace(" ", "-")
        self.reports: list[Report] = []
        self._log_path = directory / f"{self.key}.log"
        # Variables for proxies and CAs would change the libraries' defaults.
        inherited = {
            name: text for name, text in os.environ.items() if name.startswith(("PATH", "PYTHON"))
        }
        with self._log_path.open("a") as log:
            self._process = subprocess.Popen(
                # Drivers that are starting must not delay the members of other trials.
                ["nice", *library.command, *urls],
                cwd=ROOT,
                env={**inherited, **variables, "KEY": self.key, "CLIENTS": str(library.clients)},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )
        self._reader = Thread(target=self._read, daemon=True)
        self._reader.start()

    def wait_for_all(self, kind: str) -> None:
        """Wait until each client has sent a report of this kind."""

        def have_reported() -> bool:
            self.check_running()
            clients = {report.client for report in self.reports if report.kind == kind}
            return len(clients) == self.library.clients

        wait_for(have_reported, 60, f"{kind!r} in {self._log_path}")

    def start_load(self) -> None:
        self._process.stdin.close()

    def check_running(self) -> None:
        """Raise DriverFailed if the driver has exited, or has printed an invalid line."""
        if not self._reader.is_alive():
            raise DriverFailed(f"{self.library.name} has stopped; see {self._log_path}")

    def check_no_errors(self) -> None:
        """Raise DriverFailed if a client has had any error so far."""
        if {report.kind for report in self.reports} & {"failed", "lease-lost", "watch-ended"}:
            raise DriverFailed(f"{self.library.name} fails without a fault; see {self._log_path}")

    def close(self) -> None:
        with self._process:
            self._process.kill()
            self._reader.join()

    def _read(self) -> None:
        with self._log_path.open("a", buffering=1) as log:
            for line in self._process.stdout:
                now = time.monotonic()
                log.write(f"{now:.2f} {line}")
                client, *words = line.split()
                self.reports.append(Report(now, int(client), *words[:2]))
