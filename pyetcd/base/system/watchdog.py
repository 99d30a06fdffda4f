"""Sends keep-alives to the systemd watchdog, so that systemd can restart a hung process.

`WatchdogSec=` in the unit file enables the watchdog. A member sends a keep-alive only if its event
loop is running and its WAL writer thread has responded since the previous keep-alive.
"""

import asyncio
import faulthandler
import os
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from pyetcd.base.system.process import notify_service_manager

# Keep-alives per watchdog timeout. With four, a disk write has at least three quarters of the
# timeout to finish before systemd kills the process.
_SIGNS: Final = 4


def watchdog_seconds(environ: Mapping[str, str]) -> float:
    """Return the systemd watchdog timeout for this process in seconds, or 0 if disabled."""
    text = environ.get("WATCHDOG_USEC", "")
    is_for_other = environ.get("WATCHDOG_PID", str(os.getpid())) != str(os.getpid())
    return int(text) / 1e6 if text.isdecimal() and not is_for_other else 0.0


async def send_signs_of_life(
    environ: Mapping[str, str], wait_for_disk: Callable[[], Awaitable[None]] | None
) -> None:
    """Send keep-alives until cancelled, awaiting `wait_for_disk` before each one."""
    seconds = watchdog_seconds(environ)
    if not seconds:
        return
    # Dump every thread's stack to stderr on SIGABRT, which systemd sends to kill a hung process.
    faulthandler.enable()
    while True:
        if wait_for_disk is not None:
            await wait_for_disk()
        notify_service_manager("WATCHDOG=1")
        await asyncio.sleep(seconds / _SIGNS)
