"""With `reconnect_seconds`, programs for python-etcd3 see the errors from which they recover."""

from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

import pytest

from pyetcd.client import etcd3
from pyetcd.client.etcd3.exceptions import ConnectionFailedError, RevisionCompactedError
from pyetcd.testing import Server
from scripts.harness.processes import wait_for

pytestmark = pytest.mark.slow

WAIT_SECONDS = 30


def test_every_wait_fails_if_the_host_stays_away_and_works_once_it_is_back(etcd: Server) -> None:
    link, called = etcd.link(), SimpleQueue()
    with ThreadPoolExecutor() as threads, etcd3.client(link.url, reconnect_seconds=0.2) as client:
        assert client.lock("l").acquire()
        client.add_watch_callback("a", called.put)
        waits = [
            threads.submit(next, client.watch("b")[0]),
            threads.submit(client.watch_once, "c"),
            threads.submit(client.lock("l").acquire, None),
        ]
        wait_for(lambda: len(etcd.watched()) == 4, WAIT_SECONDS, "the watches")
        link.crash()
        assert [type(wait.exception(WAIT_SECONDS)) for wait in waits] == [ConnectionFailedError] * 3
        assert called.get(timeout=WAIT_SECONDS).code().name == "UNAVAILABLE"
        link.heal()
        assert client.watch_once("c", start_revision=etcd.client.put("c", "v")).value == b"v"


@pytest.mark.parametrize(
    ("seconds", "error"), [(60, ConnectionFailedError), (None, RevisionCompactedError)]
)
def test_compaction_during_an_outage_ends_a_watch_but_no_wait_for_a_lock(etcd, seconds, error):
    link = etcd.link()
    with (
        ThreadPoolExecutor() as threads,
        etcd3.client(link.url, reconnect_seconds=seconds) as client,
    ):
        assert client.lock("l").acquire()
        waiter = threads.submit(client.lock("l").acquire, None)
        wait_for(etcd.watched, WAIT_SECONDS, "the waiter's watch")
        events, _ = client.watch("k")
        link.crash()
        etcd.client.delete("/locks/l")
        etcd.client.compact(etcd.client.put("other", ""))
        link.heal()
        with pytest.raises(error):
            next(events)
        assert waiter.result(WAIT_SECONDS)
        with pytest.raises(RevisionCompactedError):
            client.watch_once("k", start_revision=1)


def test_rejection_after_a_recovery_is_not_reported_as_a_lost_connection(etcd: Server) -> None:
    etcd.enable_auth("root's")
    etcd.client.user_add("app", "secret")
    etcd.client.user_grant_role("app", "root")
    link = etcd.link()
    with etcd3.client(link.url, user="app", password="secret", reconnect_seconds=60) as client:
        events, _ = client.watch("k")
        link.crash()
        link.heal()
        etcd.client.put("k", "v")
        assert next(events).value == b"v"
        etcd.client.user_revoke_role("app", "root")
        etcd.client.put("k", "forbidden")
        with pytest.raises(etcd3.exceptions.RpcError):
            next(events)
