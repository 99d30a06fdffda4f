"""A member's process, which cannot outlive the playground.

The member's standard input is a pipe from the playground, and the member shuts down when that pipe
is closed. Unlike a signal, this works on Windows too, and even if the playground is killed.
"""

import asyncio
import os
import runpy
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

CAN_PAUSE: Final = sys.platform != "win32"
_POLL_SECONDS: Final = 0.02
_STOP_SECONDS: Final = 5.0
# The prefixes of the settings that are not inherited, because they would open ports to the network,
# or make the playground use the files or the members of another cluster
_OUTSIDE_SETTINGS: Final = (
    *("config-file", "listen-", "discovery", "wal-dir", "take-over-data-dir"),
    *("backup-", "if-backups-exist", "audit-log-output", "log-output", "enable-log-rotation"),
)


class MemberProcess:
    """Starts a member, which appends its output to a log."""

    def __init__(self, flags: Mapping[str, object], log_path: Path) -> None:
        # With -P, sources in the current directory do not hide a compiled installation. -I also
        # ignores the PYTHON variables, as the archive's commands do.
        command = [sys.executable, "-I" if sys.flags.isolated else "-P", "-m", __name__]
        command += [f"--{flag}={value}" for flag, value in flags.items()]
        names = (*_OUTSIDE_SETTINGS, *flags)
        ignored = [f"ETCD_{name.upper().replace('-', '_')}" for name in names]
        environment = {
            name: value for name, value in os.environ.items() if not name.startswith(tuple(ignored))
        }
        # A separate process group keeps Ctrl-C from reaching the member. Because the group stays in
        # this session, the kernel wakes a paused member if the playground dies.
        if sys.platform == "win32":
            group, creation_flags = None, subprocess.CREATE_NEW_PROCESS_GROUP
        else:
            group, creation_flags = 0, 0
        with log_path.open("ab") as log:
            self._process = subprocess.Popen(
                command,
                env=environment,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                process_group=group,
                creationflags=creation_flags,
            )
        self.is_paused = False

    def is_alive(self) -> bool:
        return self._process.poll() is None

    def set_paused(self, is_paused: bool) -> None:
        """Suspend or resume the process. Does nothing unless `CAN_PAUSE` is true."""
        if sys.platform != "win32":
            self._process.send_signal(signal.SIGSTOP if is_paused else signal.SIGCONT)
            self.is_paused = is_paused

    async def kill(self) -> None:
        self._process.kill()
        await self.stop()

    async def stop(self) -> None:
        """Shut the member down, or kill it if that takes too long."""
        assert self._process.stdin is not None
        self._process.stdin.close()
        self.set_paused(False)
        deadline = time.monotonic() + _STOP_SECONDS
        # On Windows, the selector event loop cannot wait for a process.
        while self.is_alive():
            if time.monotonic() > deadline:
                self._process.kill()
            await asyncio.sleep(_POLL_SECONDS)


def _shut_down_when_closed(pipe: int) -> None:
    os.read(pipe, 1)
    signal.raise_signal(signal.SIGTERM)
    time.sleep(_STOP_SECONDS)
    os._exit(1)


def _run_member() -> None:
    # On Windows, a pending read blocks all other uses of a pipe, so take it off standard input.
    pipe = os.dup(0)
    with open(os.devnull, "rb") as null:
        os.dup2(null.fileno(), 0)
    threading.Thread(target=_shut_down_when_closed, args=(pipe,), daemon=True).start()
    runpy.run_module("pyetcd", run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    _run_member()
