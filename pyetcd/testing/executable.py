"""Runs a real etcd binary in a separate process."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from tempfile import mkdtemp
from typing import Final
from unittest import SkipTest

from pyetcd.base.system import real_time as time
from pyetcd.base.system import shell
from pyetcd.testing import gateway
from pyetcd.testing.network import Port, client_flags
from pyetcd.testing.next_write import NextWrite
from pyetcd.testing.other_process import OtherProcess
from pyetcd.testing.thread import sleep
from pyetcd.testing.write_relay import WriteRelay

# How long to wait for startup, which takes under a second unless the machine is busy
_START_SECONDS: Final = 30.0
_POLL_SECONDS: Final = 0.01
_SHOWN_LINES: Final = 300


class Executable(OtherProcess):
    """Runs a real etcd for `pyetcd.testing.Server`."""

    def __init__(self, command: str, name: str, flags: Iterable[str]) -> None:
        """Prepare a server. `command` may include flags, as in "/usr/bin/etcd --enable-v2"."""
        self.name = name
        self._ports = [Port(), Port(), Port()]
        url, flags = client_flags(self._ports[0], flags)
        super().__init__(url)
        self._relay: WriteRelay | None = None
        if url.startswith("http:"):
            self.next_write = NextWrite()
            self._own_url = f"http://{self._ports[2].address}"
            # Move etcd to a private port behind the relay, overriding the URL from `client_flags`.
            flags.append(f"--listen-client-urls={self._own_url}")
        self._directory = Path(mkdtemp(prefix="etcd-"))
        self._log_path = self._directory / "log"
        self._arguments = [
            *shell.split(command),
            f"--name={name}",
            f"--data-dir={self._directory / 'data'}",
            *flags,
        ]
        self._is_alone = not any(flag.startswith("--initial-cluster=") for flag in flags)
        if self._is_alone:
            peer_url = f"http://{self._ports[1].address}"
            self._arguments += [
                f"--listen-peer-urls={peer_url}",
                f"--initial-advertise-peer-urls={peer_url}",
                f"--initial-cluster={name}={peer_url}",
            ]
        # Save the working directory and environment for restarts, because tests may change them
        # later. The environment matters because etcd also reads flags from it.
        self._working_directory = Path.cwd()
        self._variables = dict(os.environ)
        # A test must not write to a real cluster's backups, or restore them. A configuration file
        # could name them too, and would replace the flags above.
        for variable in ("ETCD_BACKUP_DIR", "ETCD_IF_BACKUPS_EXIST", "ETCD_CONFIG_FILE"):
            self._variables.pop(variable, None)
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with self._log_path.open("ab") as output:
            self._process = subprocess.Popen(
                self._arguments,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd=self._working_directory,
                env=self._variables,
            )
        if self.next_write is not None:
            self._relay = WriteRelay(self._own_url, self.url, self.next_write)
        if self._is_alone:
            self.catch_up()

    def stop(self) -> None:
        self._end(signal.SIGTERM)

    def kill(self) -> None:
        if sys.platform == "win32":
            self._end(signal.SIGTERM)  # On Windows, this kills the process immediately.
        else:
            self._end(signal.SIGKILL)

    def pause(self) -> None:
        if sys.platform == "win32":
            raise SkipTest("Windows cannot pause a process")
        self._running.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        if sys.platform != "win32":
            self._running.send_signal(signal.SIGCONT)

    def erase(self) -> None:
        if self._process is not None:
            self.kill()
        shutil.rmtree(self._directory / "data", ignore_errors=True)
        self._password = ""

    def close(self) -> None:
        self.erase()
        for port in self._ports:
            port.close()
        shutil.rmtree(self._directory)

    @property
    def _running(self) -> subprocess.Popen[bytes]:
        assert self._process is not None, f"{self.name} is not running"
        return self._process

    def _end(self, signum: signal.Signals) -> None:
        process, self._process = self._running, None
        process.send_signal(signum)
        process.wait()
        if self._relay is not None:
            self._relay.close()
            self._relay = None

    @property
    def log(self) -> str:
        lines = self._log_path.read_text(errors="replace").splitlines(keepends=True)
        return "".join(lines[-_SHOWN_LINES:])

    def catch_up(self) -> None:
        deadline = time.monotonic() + _START_SECONDS
        while not (self.leader_id and gateway.has_published(self.url, self._password)):
            if self._running.poll() is not None or time.monotonic() > deadline:
                command = shell.join(self._arguments)
                raise RuntimeError(f"the server failed to start: {command}\n{self.log}")
            sleep(_POLL_SECONDS)

    def transfer_leadership(self, member_id: int) -> None:
        try:
            gateway.call(self.url, "maintenance/transfer-leadership", targetID=str(member_id))
        except OSError as error:
            raise RuntimeError(f"{self.name} did not transfer leadership: {error}") from None

    def reset(self) -> None:
        """Replace the server with a fresh one, because a real etcd cannot reset its revision."""
        self.erase()
        self.start()
