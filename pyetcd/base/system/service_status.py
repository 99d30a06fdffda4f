"""Keeps the `Status:` line of `systemctl status` up to date."""

import asyncio
from collections.abc import Callable
from typing import Final

from pyetcd.base.system.process import notify_service_manager

_POLL_SECONDS: Final = 1.0
# systemd ignores a message of more than 4096 bytes, and a character takes up to four.
_MAX_CHARACTERS: Final = 1000


async def report_status(read_status: Callable[[], str]) -> None:
    """Send each new status to systemd until cancelled, and then clear it. "" means no status."""
    sent = ""
    try:
        while True:
            await asyncio.sleep(_POLL_SECONDS)
            if (status := read_status()) != sent:
                sent = status
                notify_service_manager(f"STATUS={_one_line(status)}")
    finally:
        if sent:
            notify_service_manager("STATUS=")


def _one_line(status: str) -> str:
    # A status can quote a peer, and systemd would take a second line for another notification.
    return "".join(char if char.isprintable() else " " for char in status[:_MAX_CHARACTERS])
