"""Waits for the backups of real members."""

import time
from urllib.request import urlopen

from pyetcd.testing import Server
from scripts.harness.processes import wait_for


def metric(server: Server, name: str) -> float:
    with urlopen(f"{server.url}/metrics") as page:
        lines = page.read().decode().splitlines()
    return next(
        float(line.split()[1]) for line in lines if line.startswith(f"pyetcd_backup_{name} ")
    )


def wait_until_shipped(server: Server) -> None:
    now = time.time()
    wait_for(lambda: metric(server, "changes_last_success_timestamp_seconds") >= now)
