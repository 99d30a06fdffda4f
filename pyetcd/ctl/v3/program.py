"""Runs a user-supplied program for `lock` or `watch`."""

import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence


async def run_program(
    program: Sequence[str], variables: Mapping[str, str], *, has_loop: bool = True
) -> int:
    """Run a program with extra environment variables, and return its exit code.

    The program's stdin is empty, so that it cannot consume the calling script's input, for example
    in a `while read` loop. Raises OSError if the program cannot be started.
    """
    sys.stdout.flush()
    environment = {**os.environ, **variables}
    try:
        if not has_loop:
            ended = subprocess.run(  # noqa: ASYNC221
                program, env=environment, stdin=subprocess.DEVNULL
            )
            return ended.returncode
        import asyncio

        process = await asyncio.create_subprocess_exec(
            *program, env=environment, stdin=subprocess.DEVNULL
        )
    except OSError as error:
        is_missing = isinstance(error, FileNotFoundError)
        reason = "executable file not found in $PATH" if is_missing else error.strerror
        raise OSError(f'exec: "{program[0]}": {reason}') from error
    return await process.wait()


def describe_end(code: int) -> str:
    """Describe a program's exit status the way Go does. A negative code denotes a signal."""
    if code < 0:
        return f"signal: {(signal.strsignal(-code) or str(-code)).lower()}"
    return f"exit status {code}"
