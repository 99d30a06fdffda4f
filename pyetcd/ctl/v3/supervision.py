"""Runs the program of `lock --kill-on-loss`, which must not outlive its lock.

The program gets a process group of its own, so that the children of a shell script can be
terminated with it.
"""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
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
        raise AssertionError("Windows has no process groups")
    # asyncio's own subprocesses cannot be started without an `await`, which could be cancelled.
    with starting(program, variables) as options:
        process = subprocess.Popen(program, process_group=0, **options)  # noqa: ASYNC220

    def send(number: int) -> bool:
        """Send a signal to the process group, and return whether it has any processes left."""
        try:
            os.killpg(process.pid, number)
        except (ProcessLookupError, PermissionError):
            return False
        return True

    for number in forwarded:
        asyncio.get_running_loop().add_signal_handler(number, send, number)
    with _killed_if_we_die(process.pid):
        try:
            return await asyncio.to_thread(process.wait)
        except asyncio.CancelledError:
            send(signal.SIGTERM)
            click.echo("Warning: the lock is lost; terminating the program", err=True)
            for _ in range(round(_GRACE_SECONDS / _POLL_SECONDS)):
                if not send(0):
                    break
                await asyncio.sleep(_POLL_SECONDS)
            send(signal.SIGKILL)
            raise


@contextmanager
def _killed_if_we_die(group: int) -> Iterator[None]:
    """Kill a process group unless the block finishes, even if this process is killed.

    Nobody would renew the lock then. A shell waits for a line from us, and acts on EOF.
    """
    script = f"read line || kill -s KILL -- -{group} 2>/dev/null"
    with subprocess.Popen(
        ["/bin/sh", "-c", script], stdin=subprocess.PIPE, start_new_session=True
    ) as watchdog:
        yield
        watchdog.communicate(b"\n")
