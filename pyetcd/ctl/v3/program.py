"""Runs a user-supplied program for `lock` or `watch`."""

import asyncio
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any

from pyetcd.base.system.programs import forwarding_sigterm, start_options


async def run_program(program: Sequence[str], variables: Mapping[str, str]) -> int:
    """Run a program with extra environment variables, and return its exit code.

    The program's stdin is empty, so that it cannot consume the calling script's input, for example
    in a `while read` loop. Raises OSError if the program cannot be started.
    """
    with starting(program, variables) as options:
        process = subprocess.Popen(program, **options)  # noqa: ASYNC220
    with forwarding_sigterm(process.terminate):
        return await exit_of(process)


def exit_of(process: subprocess.Popen[bytes]) -> asyncio.Future[int]:
    """Return a future for the exit code. Unlike an executor's thread, its own delays no exit."""
    exited: Future[int] = Future()
    exited.set_running_or_notify_cancel()
    threading.Thread(target=lambda: exited.set_result(process.wait()), daemon=True).start()
    return asyncio.wrap_future(exited)


@contextmanager
def starting(program: Sequence[str], variables: Mapping[str, str]) -> Iterator[dict[str, Any]]:
    """Provide the options for starting a program, and reword a failure to start it as Go does."""
    sys.stdout.flush()
    try:
        yield start_options(variables) | {"stdin": subprocess.DEVNULL}
    except OSError as error:
        is_missing = isinstance(error, FileNotFoundError)
        reason = "executable file not found in $PATH" if is_missing else error.strerror
        raise OSError(f'exec: "{program[0]}": {reason}') from error


def describe_end(code: int) -> str:
    """Describe a program's exit status the way Go does. A negative code denotes a signal."""
    if code < 0:
        return f"signal: {(signal.strsignal(-code) or str(-code)).lower()}"
    return f"exit status {code}"
