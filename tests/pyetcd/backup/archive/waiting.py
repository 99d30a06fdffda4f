"""Waits for the backups of real members."""

import time
from collections.abc import Callable
from urllib.request import urlopen

from pyetcd.testing import Server

PATIENCE_SECONDS = 30


def until(condition: Callable[[], object]) -> None:
    """Wait until the condition holds."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        assert time.monotonic() < deadline, "it never happened"
        time.sleep(0.01)


def metric(server: Server, name: str) -> float:
    with urlopen(f"{server.url}/metrics") as page:
        lines = page.read().decode().splitlines()
    return next(
        float(line.split()[1]) for line in lines if line.startswith(f"pyetcd_backup_{name} ")
    )


def wait_until_shipped(server: Server) -> None:
    now = time.time()
    until(lambda: metric(server, "changes_last_success_timestamp_seconds") >= now)
