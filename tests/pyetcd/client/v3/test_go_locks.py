"""Programs in Go and Python compete for the same locks; etcdctl uses Go's package `concurrency`."""

import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from pyetcd.client import Client
from pyetcd.testing import Server
from tests.pyetcd.client.v3.servers import command_of

pytestmark = pytest.mark.slow


@contextmanager
def etcdctl(etcd: Server, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    """Run etcdctl, which keeps its lock until the end of the block."""
    program = command_of("etcd").split()[0] + "ctl"
    process = subprocess.Popen(
        [program, "--endpoints", etcd.url, *arguments], stdout=subprocess.PIPE, text=True
    )
    try:
        yield process
    finally:
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=30)


def lines_of(process: subprocess.Popen[str], count: int) -> list[str]:
    """Wait for some lines of the output."""
    assert process.stdout is not None
    return [process.stdout.readline().rstrip("\n") for _ in range(count)]


def test_lock_excludes_both_go_and_python_programs() -> None:
    with Server() as etcd, Client(etcd.url) as client:
        with etcdctl(etcd, "lock", "l") as holding:
            (key,) = lines_of(holding, 1)
            assert [kv.key for kv in client.get_prefix("l/").kvs] == [key]
            with pytest.raises(TimeoutError), client.lock("l", wait_seconds=0.1):
                raise AssertionError("two owners")
        with client.watch_prefix("l/") as events, ExitStack() as held:
            lock = held.enter_context(client.lock("l"))
            assert next(events).kv.key == lock.key
            with etcdctl(etcd, "lock", "l") as waiting:
                key = next(events).kv.key
                held.close()
                assert lines_of(waiting, 1) == [key]


def test_leader_elected_in_go_is_observed_in_python() -> None:
    with Server() as etcd, Client(etcd.url) as client:
        with etcdctl(etcd, "elect", "e", "from Go") as leading:
            key, value = lines_of(leading, 2)
            leader = client.leader("e")
            assert leader is not None
            assert (leader.key, leader.value.decode()) == (key, value)
        assert client.leader("e") is None
