"""Runs the program of `lock --kill-on-loss`, which must not outlive its lock.

The program gets a session of its own, so that all the processes of a shell script can be found,
even those that start a new process group, as `timeout` does.
"""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import click

from pyetcd.ctl.v3.program import starting

# The time between SIGTERM and SIGKILL. It is short, because the next holder may already be running.
_GRACE_SECONDS: Final = 2.0
_POLL_SECONDS: Final = 0.05


async def run_supervised(
    program: Sequence[str], variables: Mapping[str, str], forwarded: Iterable[int]
) -> int:
    """Run a program, and return its exit code. Cancelling this call terminates the program.

    The signals in `forwarded` are passed on to the program, which no longer receives them from the
    terminal. Raises OSError if the program cannot be started.
    """
    if sys.platform == "win32":
        raise AssertionError("Windows has no sessions")
    # asyncio's own subprocesses cannot be started without an `await`, which could be cancelled.
    with starting(program, variables) as options:
        process = subprocess.Popen(program, start_new_session=True, **options)  # noqa: ASYNC220
    session, loop = process.pid, asyncio.get_running_loop()
    for number in forwarded:
        loop.add_signal_handler(number, _signal_session, session, number)
    # Ctrl-Z would stop the renewals, but not the program.
    loop.add_signal_handler(signal.SIGTSTP, lambda: None)
    with _killed_if_we_die(session):
        try:
            return await asyncio.to_thread(process.wait)
        except asyncio.CancelledError:
            _signal_session(session, signal.SIGTERM)
            click.echo("Warning: the lock is lost; terminating the program", err=True)
            deadline = loop.time() + _GRACE_SECONDS
            while _signal_session(session, 0) and loop.time() < deadline:  # noqa: ASYNC110
                await asyncio.sleep(_POLL_SECONDS)
            _signal_session(session, signal.SIGKILL)
            raise


def _signal_session(session: int, number: int) -> bool:
    """Send a signal to the processes of a session, and return whether there were any.

    Without /proc, only the session's first process group can be found.
    """
    if sys.platform == "win32":
        raise AssertionError("Windows has no sessions")
    groups, has_processes = {session}, False
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # The process has exited.
            if os.getsid(int(path.name)) == session:
                groups.add(os.getpgid(int(path.name)))
    for group in groups:
        with suppress(OSError):
            os.killpg(group, number)
            has_processes = True
    return has_processes


@contextmanager
def _killed_if_we_die(session: int) -> Iterator[None]:
    """Kill a session unless the block finishes, even if this process is killed.

    Nobody would renew the lock then. A shell waits for a line from us, and acts on EOF.
    """
    script = f"read line || {{ kill -s KILL -- -{session}; pkill -KILL -s {session}; }} 2>/dev/null"
    with subprocess.Popen(
        ["/bin/sh", "-c", script], stdin=subprocess.PIPE, start_new_session=True
    ) as watchdog:
        yield
        watchdog.communicate(b"\n")
