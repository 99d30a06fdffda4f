"""Tests idle disks on behalf of reports and metrics, since an idle member writes nothing."""

import asyncio
from collections.abc import Callable
from typing import Final

from pyetcd.server.server import MemberServer

# How long a report waits for the disk, which must leave time to deliver it within `REPORT_SECONDS`
PROBE_WAIT_SECONDS: Final = 1.0
_CHECK_SECONDS: Final = 0.01
# The shortest time between the probes that scrapes of `/metrics` cause
SCRAPE_PROBE_SECONDS: Final = 10.0


def after_probe(server: MemberServer, done: Callable[[], object]) -> None:
    """Probe this member's disk if it is idle, and call `done` once that ends or takes too long."""
    server.node.probe_disks(everywhere=False)
    wait_for_disk(server, done, PROBE_WAIT_SECONDS)


def wait_for_disk(server: MemberServer, done: Callable[[], object], seconds: float) -> None:
    """Call `done` once it is known whether this member's disk is stalled, or after `seconds`."""
    if server.node.core.awaits_disk and seconds > 0:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + seconds  # The timer is late if this member is short of CPU.
        loop.call_later(_CHECK_SECONDS, lambda: wait_for_disk(server, done, deadline - loop.time()))
    else:
        done()


class ScrapeProbes:
    """Probes the disk now and then while metrics are scraped, so that alerts notice a hang."""

    def __init__(self, server: MemberServer) -> None:
        self._server = server
        self._is_resting = False

    def on_scrape(self) -> None:
        if not self._is_resting:
            self._is_resting = True
            self._server.call_later(SCRAPE_PROBE_SECONDS, self._end_rest)
            # The other members are scraped too.
            self._server.node.probe_disks(everywhere=False)

    def _end_rest(self) -> None:
        self._is_resting = False
