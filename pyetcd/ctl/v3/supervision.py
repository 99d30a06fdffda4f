"""Runs the program of `lock --kill-on-loss`, which must not outlive its lock.

The program gets a session of its own, so that all the processes of a shell script can be found,
even those that start a new process group, as `timeout` does.
"""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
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
    loop = asyncio.get_running_loop()
    with _watchdog() as guard:
        # asyncio's own subprocesses cannot be started without an `await`, which could be cancelled.
        with starting(program, variables) as options:
            process = subprocess.Popen(program, start_new_session=True, **options)  # noqa: ASYNC220
        session = process.pid
        guard(session)
        for number in forwarded:
            loop.add_signal_handler(number, _signal_session, session, number)
        # Ctrl-Z would stop the renewals, but not the program.
        loop.add_signal_handler(signal.SIGTSTP, lambda: None)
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
def _watchdog() -> Iterator[Callable[[int], object]]:
    """Provide a function that has a session killed unless the block finishes.

    That includes this process being killed, after which nobody would renew the lock. A shell reads
    the session's ID, and acts if its input is closed without a second line.
    """
    script = "read id && ! read line && { kill -s KILL -- -$id; pkill -KILL -s $id; } 2>/dev/null"
    with subprocess.Popen(
        ["/bin/sh", "-c", script], stdin=subprocess.PIPE, bufsize=0, start_new_session=True
    ) as watchdog:
        pipe = watchdog.stdin
        assert pipe is not None, "no pipe"
        yield lambda session: pipe.write(b"%d\n" % session)
        watchdog.communicate(b"\n")
