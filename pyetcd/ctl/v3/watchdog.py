"""The process that terminates the program of `lock` before its lease expires.

It acts on its own, because pyetcdctl may be suspended or killed. To start quickly, it runs as a
script and imports only the standard library.

Its arguments are a `NAME=VALUE` from the program's environment, and the times on the monotonic
clock for SIGTERM and for SIGKILL. It then reads these lines:

    two times, which replace the earlier ones
    the program's process ID, once it has started
    an empty line, once the program has exited

If its input is closed without the empty line, it kills the program at once.
"""

import os
import select
import signal
import sys
import time
from contextlib import suppress
lazy import subprocess

# The exit code that says that the program has been terminated
TERMINATED = 3
_POLL_SECONDS = 0.05
# How often SIGKILL is sent, since a process can fork between being found and being killed
_KILL_ROUNDS = 10


class Job:
    """A program, its session, all processes that have its variable, and their descendants.

    The variable identifies daemons, which leave both the session and the process tree. Without
    /proc, only the session's first process group can be found, or else the program's descendants.
    """

    def __init__(self, variable: str, session: int | None = None) -> None:
        # The program's process ID, which is also that of its session if it has one of its own
        self.session = session
        self._variable = os.fsencode(variable)
        # The start time of each process found so far, because a child can outlive its parent
        self._known: dict[int, bytes] = {}

    def terminate(self, kill_at: float) -> None:
        """Send SIGTERM, and SIGKILL to whatever remains at `kill_at` on the monotonic clock."""
        self.signal_all(signal.SIGTERM)
        while (seconds := kill_at - time.monotonic()) > 0 and self.signal_all(0):
            time.sleep(min(seconds, _POLL_SECONDS))
        self.kill()

    def kill(self) -> None:
        if sys.platform == "win32":
            raise AssertionError("Windows has no watchdog")
        for _ in range(_KILL_ROUNDS):
            if not self.signal_all(signal.SIGKILL):
                return

    def signal_session(self, number: int) -> None:
        """Send a signal as a terminal would, which does not reach processes that have detached."""
        _send([target for target in self._find() if target < 0], number)

    def signal_all(self, number: int) -> bool:
        """Send a signal to all processes, and return whether there were any."""
        return _send(self._find(), number)

    def _find(self) -> list[int]:
        """Return the session's process groups and the other processes, as targets for `kill`.

        The oldest come first, because a script that outlives its child starts its next command.
        """
        if not os.path.exists("/proc/self/stat"):
            return self._find_without_proc(self.session) if self.session else []
        processes = _list_processes()
        children: dict[int, list[int]] = {}
        found = []
        for pid, (parent, _, session, started) in processes.items():
            children.setdefault(parent, []).append(pid)
            if (
                self.session in (session, pid)
                or self._known.get(pid) == started
                or self._inherits(pid)
            ):
                found.append(pid)
        targets = []
        while found:
            pid = found.pop()
            _, group, session, self._known[pid] = processes[pid]
            found += children.pop(pid, [])
            targets.append((int(self._known[pid]), pid, -group if session == self.session else pid))
        return [*dict.fromkeys(target for _, _, target in sorted(targets))]

    def _find_without_proc(self, program: int) -> list[int]:
        if not self._known and _send([-program], 0):
            return [-program]
        self._known[program] = b""
        command = ["ps", "-A", "-o", "pid=", "-o", "ppid="]
        listing = subprocess.run(command, capture_output=True, check=False).stdout.splitlines()
        parents = {int(pid): int(parent) for pid, parent in map(bytes.split, listing)}
        while children := {pid for pid in parents if parents[pid] in self._known} - {*self._known}:
            self._known |= dict.fromkeys(children, b"")
        return [pid for pid in self._known if pid in parents]

    def _inherits(self, pid: int) -> bool:
        return self._variable in _read(pid, "environ").split(b"\0")


def _list_processes() -> dict[int, tuple[int, int, int, bytes]]:
    """Return the parent, group, session and start time of each process that has not exited."""
    processes = {}
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        fields = _read(pid, "stat").rpartition(b")")[2].split()
        # A process whose main thread has exited also appears as a zombie, but with more threads.
        if fields and (fields[0] != b"Z" or int(fields[17]) > 1):
            processes[pid] = int(fields[1]), int(fields[2]), int(fields[3]), fields[19]
    return processes


def _read(pid: int, name: str) -> bytes:
    """Return a file in /proc, or nothing if the process has exited or is another user's."""
    with suppress(OSError), open(f"/proc/{pid}/{name}", "rb") as file:
        return file.read()
    return b""


def _send(targets: list[int], number: int) -> bool:
    has_reached = False
    for target in targets:
        with suppress(OSError):
            os.kill(target, number)
            has_reached = True
    return has_reached


def main(variable: str, terminate_at: float, kill_at: float) -> int:
    job = Job(variable)
    with open(0, "rb", buffering=0) as lines:
        while select.select([lines], [], [], max(terminate_at - time.monotonic(), 0))[0]:
            if not (line := lines.readline()):
                job.kill()
                return TERMINATED
            match line.split():
                case []:
                    return 0
                case [session]:
                    job.session = int(session)
                case times:
                    terminate_at, kill_at = map(float, times)
    job.terminate(kill_at)
    return TERMINATED


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], *map(float, sys.argv[2:])))
