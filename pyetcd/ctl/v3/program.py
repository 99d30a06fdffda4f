"""Runs a user-supplied program for `lock` or `watch`."""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any


async def run_program(program: Sequence[str], variables: Mapping[str, str]) -> int:
    """Run a program with extra environment variables, and return its exit code.

    The program's stdin is empty, so that it cannot consume the calling script's input, for example
    in a `while read` loop. Raises OSError if the program cannot be started.
    """
    with starting(program, variables) as options:
        process = await asyncio.create_subprocess_exec(*program, **options)
    return await process.wait()


@contextmanager
def starting(program: Sequence[str], variables: Mapping[str, str]) -> Iterator[dict[str, Any]]:
    """Provide the options for starting a program, and reword a failure to start it as Go does."""
    sys.stdout.flush()
    try:
        yield {"env": {**os.environ, **variables}, "stdin": subprocess.DEVNULL}
    except OSError as error:
        is_missing = isinstance(error, FileNotFoundError)
        reason = "executable file not found in $PATH" if is_missing else error.strerror
        raise OSError(f'exec: "{program[0]}": {reason}') from error


def describe_end(code: int) -> str:
    """Describe a program's exit status the way Go does. A negative code denotes a signal."""
    if code < 0:
        return f"signal: {(signal.strsignal(-code) or str(-code)).lower()}"
    return f"exit status {code}"
