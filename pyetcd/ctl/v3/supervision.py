"""Runs the program of `lock`, which must not outlive its lock.

The program gets a session of its own, so that all the processes of a shell script can be found,
even those that start a new process group, as `timeout` does. In the foreground of a terminal, it
stays in our process group instead, because it may ask for a password. `watchdog` terminates it.
"""

import asyncio
import signal
import subprocess
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

import click

from pyetcd.base.system.programs import is_in_foreground
from pyetcd.client.v3.lease import Lease, LeaseLost
from pyetcd.client.v3.lock import Lock
from pyetcd.ctl.v3 import watchdog
from pyetcd.ctl.v3.program import exit_of, starting

# The time between SIGTERM and SIGKILL. It is short, because the next holder may already be running,
# and because an outage that reaches into it costs the program its lock.
_GRACE_SECONDS: Final = 2.0
_GRACE_PER_TTL: Final = 0.25
# How long before the lease expires SIGKILL is sent, since finding the processes takes time
_MARGIN_SECONDS: Final = 0.1
# How soon the watchdog learns of a renewal
_REPORT_SECONDS: Final = 0.1


async def run_supervised(
    program: Sequence[str], variables: Mapping[str, str], lock: Lock, forwarded: Iterable[int]
) -> int:
    """Run a program, and return its exit code. Cancelling this call terminates the program.

    So does a lease that is about to expire, which raises LeaseLost. The signals in `forwarded` are
    passed on to the program, unless it receives them from the terminal. Raises OSError if the
    program cannot be started.
    """
    if sys.platform == "win32":
        return await _run_on_windows(program, variables, lock)
    shares_terminal = is_in_foreground()
    loop = asyncio.get_running_loop()
    variable = f"ETCD_LOCK_KEY={lock.key}"
    times = _times_to_stop(lock.lease)
    with _Watchdog(variable, *times) as guard:
        # asyncio's own subprocesses cannot be started without an `await`, which could be cancelled.
        with starting(program, variables) as options:
            process = subprocess.Popen(program, start_new_session=not shares_terminal, **options)  # noqa: ASYNC220
        guard.tell(process.pid)
        job = watchdog.Job(variable, process.pid)

        def forward(number: int) -> None:
            if not shares_terminal:
                job.signal_session(number)
            elif number == signal.SIGTERM or not is_in_foreground():
                job.signal_all(number)

        for number in forwarded:
            loop.add_signal_handler(number, forward, number)
        if not shares_terminal:
            # A suspension would stop only the renewals, and so have the program terminated.
            loop.add_signal_handler(signal.SIGTSTP, lambda: None)
        exited = exit_of(process)
        try:
            while not exited.done():
                await asyncio.wait([exited], timeout=_REPORT_SECONDS)
                if (later := _times_to_stop(lock.lease)) > times:
                    times = later
                    guard.tell(*times)
        except asyncio.CancelledError:
            _warn_of_loss()
            guard.tell(0, time.monotonic() + _GRACE_SECONDS)
            guard.wait()
            job.kill()  # in case the watchdog was gone before it could act
            raise
        guard.tell()
        if guard.wait() == watchdog.TERMINATED:
            _warn_of_loss()
            raise LeaseLost(lock.lease.id)
        return exited.result()


async def _run_on_windows(program: Sequence[str], variables: Mapping[str, str], lock: Lock) -> int:
    """Windows has neither sessions nor SIGTERM, so the program is killed once the lock is lost."""
    with starting(program, variables) as options:
        process = subprocess.Popen(program, **options)  # noqa: ASYNC220
    try:
        return await despite_signals(exit_of(process), lock)
    except asyncio.CancelledError:
        _warn_of_loss()
        with suppress(OSError):
            command = ["taskkill", "/f", "/t", "/pid", str(process.pid)]
            subprocess.run(command, capture_output=True, check=False)  # noqa: ASYNC221
        process.kill()
        raise


async def despite_signals[T](future: asyncio.Future[T], lock: Lock) -> T:
    """Wait for a future, although signals cancel this task. Raises CancelledError on a loss."""
    while True:
        try:
            return await asyncio.shield(future)
        except asyncio.CancelledError:
            if not lock.is_held:
                raise
            go_on()


def go_on() -> None:
    """Clear the current task's cancellation so that it can continue."""
    task = asyncio.current_task()
    assert task is not None, "no task"
    task.uncancel()


def _times_to_stop(lease: Lease) -> tuple[float, float]:
    """Return when the program gets SIGTERM and SIGKILL, unless the lease is renewed before."""
    kill_at = lease._renewal.expires_at - _MARGIN_SECONDS
    return kill_at - min(_GRACE_SECONDS, _GRACE_PER_TTL * lease.ttl_seconds), kill_at


def _warn_of_loss() -> None:
    click.echo("Warning: the lock is lost; terminating the program", err=True)


class _Watchdog(subprocess.Popen[bytes]):
    """The watchdog's process. Leaving its `with` block without notice has the program killed."""

    def __init__(self, variable: str, *times: float) -> None:
        command = [sys.executable, "-I", "-S", watchdog.__file__, variable, *map(str, times)]
        super().__init__(command, stdin=subprocess.PIPE, bufsize=0, start_new_session=True)

    def tell(self, *numbers: float) -> None:
        assert self.stdin is not None, "no pipe"
        with suppress(BrokenPipeError):  # The watchdog has exited.
            self.stdin.write(f"{' '.join(map(str, numbers))}\n".encode())
