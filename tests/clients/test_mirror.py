"""pyetcdctl mirror between etcd and pyetcd, while each process is killed."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import accumulate, chain
from threading import Thread

import pytest

from pyetcd.client import ClientError, Delete, Event, Put
from pyetcd.testing import Server
from scripts.harness.processes import wait_for
from scripts.harness.real_etcd import ETCD, needs_etcd

KEY = "pyetcdctl/mirror/"
WRITES = 100
SECONDS = 60

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180), needs_etcd]


@pytest.fixture(params=["from-etcd", "to-etcd"])
def servers(request: pytest.FixtureRequest) -> Iterator[tuple[Server, Server]]:
    """A source and a destination; one of them is etcd."""
    with Server(command=str(ETCD)) as etcd, Server() as pyetcd:
        yield (etcd, pyetcd) if request.param == "from-etcd" else (pyetcd, etcd)


@contextmanager
def mirroring(source: Server, destination: Server) -> Iterator[subprocess.Popen[str]]:
    """Run a mirror, and kill it."""
    command = [sys.executable, "-m", "pyetcd.ctl", "--endpoints", source.url, "mirror"]
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith("ETCDCTL_")
    }
    with subprocess.Popen(
        [*command, destination.url], env=environment, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def write(server: Server) -> None:
    """Change several keys in each revision, also while the server restarts."""
    number = 0
    while number < WRITES:
        value = str(number + 1)
        key = f"k/{number * 7 % 30}"
        change = Delete(key) if number % 3 else Put(key, value)
        try:
            server.client.txn([], [Put("number", value), change, Put("pair", value)])
            number += 1
        except ClientError:
            # It may have been written.
            number = last_number(server)


def last_number(server: Server) -> int:
    while True:
        try:
            found = server.client.get("number")
            return int(found.value) if found else 0
        except ClientError:
            time.sleep(0.05)


def history(server: Server) -> list[list[tuple[str, bytes, bool]]]:
    """Return the changes of all revisions."""
    revisions: dict[int, list[Event]] = {}
    with server.client.watch_prefix("", start_revision=1) as events:
        for event in events:
            revisions.setdefault(event.kv.mod_revision, []).append(event)
            if (event.kv.key, event.kv.value) == ("pair", b"%d" % WRITES):
                break
    return [
        [
            (change.kv.key, change.kv.value, change.is_deletion)
            for change in events
            if change.kv.key != KEY
        ]
        for events in revisions.values()
    ]


def wait_for_number(server: Server, number: int) -> None:
    wait_for(lambda: last_number(server) >= number, SECONDS, f"number {number}")


def test_mirror_copies_each_change_once_and_in_order(servers: tuple[Server, Server]) -> None:
    source, destination = servers
    with mirroring(source, destination) as mirror:
        assert mirror.stdout is not None
        assert next(mirror.stdout) == "copying revision 1\n"
        assert next(mirror.stdout) == "the destination has all keys of revision 1\n"
    destination.inject_faults(seed=1)
    # As many changes as a transaction can have by default
    source.client.txn([], [Put(f"many/{number}", "") for number in range(128)])
    writer = Thread(target=write, args=[source], daemon=True)
    writer.start()
    for number in range(0, WRITES, 50):
        # Two of them, because a new process can start before the end of the old one.
        with mirroring(source, destination), mirroring(source, destination):
            wait_for_number(destination, number + 25)
            victim = source if number % 100 else destination
            victim.kill()
            victim.start()
            wait_for_number(destination, number + 50)
    copied, written = history(destination), history(source)
    assert list(chain(*copied)) == list(chain(*written))
    # Each revision of the destination has one or more complete revisions of the source.
    assert {*accumulate(map(len, copied))} <= {0, *accumulate(map(len, written))}
