"""Runs a member whose files and DNS can refuse or hang, and which reports what it holds.

    python -m tests.cluster.probed_member PORT FLAG...

`Probe` is served by XML-RPC on PORT. Retries are faster, but the garbage collector is the real one.
"""

import errno
import gc
import os
import socket
import sys
import threading
import weakref
from pathlib import Path
from typing import Any
from xmlrpc.server import SimpleXMLRPCServer

from pyetcd.backup.archive import schedule, worker
from pyetcd.base.certificates import reload, tls
from pyetcd.base.system import garbage, line_queues, side_thread
from pyetcd.cli import main

RETRY_SECONDS = 0.05
EVENTS = ("open", "os.listdir", "os.scandir", "os.rename", "os.remove", "socket.gethostbyaddr")


class Probe:
    def __init__(self) -> None:
        self._targets: tuple[str, ...] = ()
        self._hangs = False
        self._repaired = threading.Event()
        self._on_loop: set[str] = set()

    def damage(self, targets: list[str], hangs: bool) -> None:
        """Make every access fail or hang whose path or host name starts with one of `targets`."""
        self._repaired = threading.Event()
        self._hangs, self._targets = hangs, tuple(targets)

    def shorten_timeout(self) -> None:
        """Retry hung backups quickly. On a busy machine, even working calls then time out."""
        worker.TIMEOUT_SECONDS = RETRY_SECONDS

    def repair(self) -> None:
        self._targets, worker.TIMEOUT_SECONDS = (), 60
        self._repaired.set()

    def usage(self) -> dict[str, int]:
        """Count what the process holds, and the garbage that only a full collection frees."""
        return {
            "garbage": gc.collect(),
            "objects": len(gc.get_objects()),
            "threads": threading.active_count(),
            "files": len(os.listdir("/proc/self/fd")),
        }

    def leak(self) -> None:
        """Leave a reference cycle in the oldest generation, and then grow the process."""
        cycle = Probe()
        vars(cycle)["cycle"] = cycle
        self._leaked = weakref.ref(cycle)
        gc.collect(1)
        del cycle
        self._ballast = b"x" * (2 * garbage.GROWTH_BYTES)

    def is_leak_collected(self) -> bool:
        return self._leaked() is None

    def blocking_calls(self) -> list[str]:
        """Return the files and names that the event loop has accessed since the last call."""
        found, self._on_loop = self._on_loop, set()
        return sorted(found)

    def access(self, name: object) -> None:
        if isinstance(name, int):
            name = Path(f"/proc/self/fd/{name}").readlink()
        if str(name).startswith(("/proc/", "/sys/", "/dev/fd", "pipe:", "socket:", "anon_inode:")):
            return
        if threading.current_thread() is threading.main_thread():
            self._on_loop.add(str(name))
        if str(name).startswith(self._targets):
            if not self._hangs:
                raise OSError(errno.EIO, os.strerror(errno.EIO), str(name))
            self._repaired.wait()

    def intercept(self, module: object, function: str) -> None:
        original = getattr(module, function)

        def call(name: object, *arguments: Any, **options: Any) -> Any:
            self.access(name)
            return original(name, *arguments, **options)

        setattr(module, function, call)


if __name__ == "__main__":
    tls.RENEW_SECONDS = line_queues.RETRY_SECONDS = side_thread.RETRY_SECONDS = RETRY_SECONDS
    schedule._FIRST_RETRY_SECONDS = schedule._LAST_RETRY_SECONDS = RETRY_SECONDS
    tls._READ_SECONDS = garbage.MEASURE_SECONDS = RETRY_SECONDS
    reload.FAILING_SECONDS = line_queues.BLOCKED_SECONDS = 0.3
    probe = Probe()
    sys.addaudithook(lambda event, arguments: event in EVENTS and probe.access(arguments[0]))
    for function in ("stat", "statvfs", "write"):
        probe.intercept(os, function)
    probe.intercept(socket, "getaddrinfo")
    address = "127.0.0.1", int(sys.argv.pop(1))
    server = SimpleXMLRPCServer(address, logRequests=False, allow_none=True)
    server.register_instance(probe)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    main()
