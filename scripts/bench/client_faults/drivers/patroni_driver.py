"""Patroni's etcd backend, called as the main loop of a primary calls it, but without PostgreSQL.

`BACKEND` is `etcd` or `etcd3`, and `CLIENTS` the number of primaries. A request is one cycle of
the loop. If it fails, Patroni demotes the primary, which counts as a lost lease. What happens
depends on when the next cycle is due, so each member has several primaries, which take turns.
"""

import os
import time
from threading import Thread
from typing import Final
from urllib.parse import urlsplit

from patroni.dcs import AbstractDCS, get_dcs
from patroni.version import __version__

from scripts.bench.client_faults.drivers.protocol import (
    CA_FILE,
    KEY,
    PASSWORD,
    URLS,
    report,
    request,
    wait_for_start,
)

CLIENTS: Final = int(os.environ["CLIENTS"])
DEFAULTS: Final = {"ttl": 30, "loop_wait": 10, "retry_timeout": 10}
NAME: Final = "primary"


def connect(number: int) -> AbstractDCS:
    backend = {"hosts": [urlsplit(url).netloc for url in URLS]}
    if PASSWORD:
        backend |= {"protocol": "https", "cacert": CA_FILE}
        backend |= {"username": "root", "password": PASSWORD}
    names = {"scope": f"{KEY}-{number}", "name": NAME}
    dcs = get_dcs({os.environ["BACKEND"]: backend, **names, **DEFAULTS})
    dcs.get_cluster()
    # Patroni has chosen a member at random.
    dcs._client.set_base_uri(URLS[number % len(URLS)])
    return dcs


def renew_lock(dcs: AbstractDCS) -> None:
    """Renew the leader lock, or raise an exception."""
    cluster = dcs.get_cluster()
    if cluster.is_unlocked():
        dcs.attempt_to_acquire_leader()
        raise RuntimeError("the leader lock has expired")
    # The WAL position of a busy database changes in each cycle.
    position = time.monotonic_ns()
    arguments = [position] if __version__.startswith("3.0.") else [cluster, position]
    if not dcs.update_leader(*arguments):
        raise RuntimeError("failed to update the leader lock")
    dcs.touch_member({"xlog_location": position})


def run(number: int, dcs: AbstractDCS) -> None:
    wait_for_start(number)
    share_of_cycle = (number // len(URLS) + 1) * len(URLS) / CLIENTS
    due = time.monotonic() + dcs.loop_wait * share_of_cycle
    if not dcs.attempt_to_acquire_leader():
        raise RuntimeError("failed to acquire the leader lock")
    report(number, "leased")
    while True:
        time.sleep(max(0, due - time.monotonic()))
        due = time.monotonic() + dcs.loop_wait
        with request(number, "cycle"):
            try:
                renew_lock(dcs)
            except Exception:
                report(number, "lease-lost")
                raise


if __name__ == "__main__":
    for number in range(CLIENTS):
        Thread(target=run, args=(number, connect(number))).start()
