"""Runs a program that stops when its input is closed."""

import asyncio
import os
import shlex
import subprocess
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from scripts.harness.processes import IMPORT_PATH
from scripts.soak.members import Unhealthy


@asynccontextmanager
async def running(
    command: Sequence[str], stopping: asyncio.Event
) -> AsyncIterator[asyncio.StreamReader]:
    """Provide a program's output, and close its input once `stopping` is set.

    The block must read all of the output. Raises Unhealthy if the program fails.
    """
    process = await asyncio.create_subprocess_exec(
        *("setpriv", "--pdeathsig", "KILL", *command),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=os.environ | {"PYTHONPATH": IMPORT_PATH},
        # So that Ctrl-C interrupts only this process
        start_new_session=True,
    )

    async def stop() -> None:
        await stopping.wait()
        assert process.stdin is not None, "no pipe"
        process.stdin.close()

    stopper = asyncio.create_task(stop())
    try:
        assert process.stdout is not None, "no pipe"
        yield process.stdout
        if await process.wait():
            raise Unhealthy(f"{shlex.join(command)} exited with {process.returncode}")
    finally:
        stopper.cancel()
        if process.returncode is None:
            process.kill()
            await process.wait()
