"""Notices that the running program could not start again, as after a distribution upgrade."""

import asyncio
import os
import sys
from contextlib import suppress
from typing import Final

from pyetcd.base.system.side_thread import SideThread
from pyetcd.base.tasks import Tasks

POLL_SECONDS: Final = 5.0


class RestartCheck:
    """Polls the program's files in a thread, because a disk can hang."""

    def __init__(self) -> None:
        self._tasks = Tasks()
        self.problem = ""

    def start(self) -> None:
        _ = self._tasks.spawn(self._poll())

    def stop(self) -> None:
        self._tasks.cancel()

    async def _poll(self) -> None:
        thread = SideThread("restart check")
        while True:
            await asyncio.sleep(POLL_SECONDS)
            # A RuntimeError means that no thread could start.
            with suppress(OSError, RuntimeError):
                self.problem = await thread.run(_RUNNING.restart_problem)


class Program:
    """The interpreter and the modules with which this process has started."""

    def __init__(self, interpreter: str = sys.executable, module: str = __file__) -> None:
        # A bundled program has no such files, so it cannot lose them.
        self._paths = [path for path in (interpreter, module) if path and os.path.exists(path)]
        # Only the name counts, such as python3.15, because a patch may move the links.
        self._names = [_real_name(path) for path in self._paths]

    def restart_problem(self) -> str:
        """Return why the program could not start again, or "" if nothing suggests that."""
        for path, name in zip(self._paths, self._names, strict=True):
            if not os.path.exists(path):
                return f"{path} no longer exists, or is a broken link"
            if _real_name(path) != name:
                return f"{path} now leads to {_real_name(path)} instead of {name}"
        return ""


def _real_name(path: str) -> str:
    return os.path.basename(os.path.realpath(path))


_RUNNING: Final = Program()
