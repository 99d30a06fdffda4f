"""Where `pyetcd.client.etcd3` goes beyond python-etcd3. tests/clients/etcd3 compares the rest."""

import io
import pickle
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import product
from pathlib import Path
from queue import SimpleQueue
from unittest.mock import ANY, Mock

import pytest

from pyetcd.client import Client, Refused, etcd3
from pyetcd.client.etcd3 import connection, etcdrpc, exceptions
from pyetcd.protocol.messages import kv, rpc
from pyetcd.testing import Cluster, Server
from pyetcd.testing.certificates import Authority
from scripts.harness.init_cluster import InitCluster
from scripts.harness.processes import wait_for

WAIT_SECONDS = 30


@pytest.fixture
def client(etcd: Server) -> Iterator[etcd3.Etcd3Client]:
    with etcd3.client(etcd.host, etcd.port) as connected:
        yield connected


@pytest.mark.parametrize(
    ("host", "urls"),
    [
        ("a", ["http://a:7"]),
        ("a, b:8,", ["http://a:7", "http://b:8"]),
        (("https://a/", "https://b:8"), ["https://a:7", "https://b:8"]),
        (["::1", "[::2]", "[::3]:8"], ["http://[::1]:7", "http://[::2]:7", "http://[::3]:8"]),
        ("ipv4:///10.0.0.1:8,10.0.0.2", ["http://10.0.0.1:8", "http://10.0.0.2:7"]),
        ("dns:///a", ["http://a:7"]),
        ("unix:///run/etcd", ["unix:///run/etcd"]),
    ],
)
def test_host_names_one_or_more_members(
    host: str, urls: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "Client", created := Mock())
    monkeypatch.setattr(connection, "tls_context", Mock())
    assert etcd3.client(host, "7").uses_secure_channel == urls[0].startswith("https")
    assert created.call_args.args == (urls,)
    # Without a limit, a hung member would keep the client from failing over.
    assert created.call_args.kwargs["timeout_seconds"] == (5 if len(urls) > 1 else 0)


def test_responses_can_be_printed_compared_and_pickled() -> None:
    response = etcdrpc.PutResponse(rpc.PutResponse(prev_kv=kv.KeyValue(b"k", version=2)))
    assert repr(response) == "PutResponse(prev_kv=KeyValue(key=b'k', version=2))"
    assert pickle.loads(pickle.dumps(response)) == response
    assert response != etcdrpc.PutResponse(rpc.PutResponse())


def test_rejection_has_a_status_code_without_grpc(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "grpc", raising=False)
    error = exceptions.translate(Refused(404, "etcdserver: member not found"))
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), copy.code()) == (exceptions.RpcError, exceptions.StatusCode.NOT_FOUND)
    assert copy.details() == "etcdserver: member not found"


@pytest.mark.sampled
def test_prefix_may_end_in_any_byte_but_not_be_empty(client: etcd3.Etcd3Client) -> None:
    for key in (b"a\xff", b"a\xff\xff", b"b", b"\xff1"):
        client.put(key, key)
    with pytest.raises(ValueError, match="the prefix is empty"):
        client.delete_prefix("")
    assert [value for value, _ in client.get_prefix(b"a\xff")] == [b"a\xff", b"a\xff\xff"]
    assert [value for value, _ in client.get_prefix(b"\xff")] == [b"\xff1"]


@pytest.mark.slow
def test_reads_take_the_options_of_the_master_branch(client: etcd3.Etcd3Client) -> None:
    writes = ("k1", "old"), ("k2", "other"), ("k1", "new")
    first, second, third = (client.put(*write).header.revision for write in writes)

    def values(**options: object) -> list[bytes]:
        return [value for value, _ in client.get_prefix("k", **options)]

    assert values(limit=None, revision=None) == [b"new", b"other"]
    assert values(limit=1) == values(min_mod_revision=third) == [b"new"]
    assert values(min_create_revision=second) == [b"other"]
    assert values(revision=first) == [client.get("k1", revision=first)[0]] == [b"old"]
    counted = client.get_prefix_response("k", count_only=True)
    assert (counted.count, counted.kvs) == (2, [])
    with pytest.raises(TypeError):
        values(limit="1")


@pytest.mark.slow
@pytest.mark.parametrize("secure", [False, True])
def test_client_of_several_endpoints_uses_any_that_works(etcd_factory, secure: bool) -> None:
    etcd = etcd_factory(tls=secure)
    links = etcd.link(), etcd.link()
    creds = etcd3.MultiEndpointEtcd3Client.get_secure_creds(etcd.ca_file) if secure else None
    endpoints = [etcd3.Endpoint(link.host, link.port, secure, creds) for link in links]
    with etcd3.MultiEndpointEtcd3Client(endpoints, WAIT_SECONDS, failover=True) as client:
        for link in links:
            link.crash()
            assert client.get("k") == (None, None)
            link.heal()


def test_unusable_arguments_are_rejected() -> None:
    for creds in (None, object()):
        with pytest.raises(ValueError, match="get_secure_creds"):
            etcd3.Endpoint("a", 1, creds=creds)
    creds_of = etcd3.Etcd3Client.get_secure_creds
    with pytest.raises(ValueError, match="different creds"):
        etcd3.MultiEndpointEtcd3Client(etcd3.Endpoint(ca, 1, creds=creds_of(ca)) for ca in "ab")
    with pytest.raises(ValueError, match="reconnect_seconds must be positive"):
        etcd3.client(reconnect_seconds=0)
    for half in ("user", "password", "cert_cert", "cert_key"):
        with pytest.raises(ValueError, match="must be specified together"):
            etcd3.client(ca_cert="ca", **{half: "x"})


def test_tls_files_and_login_reach_the_client_whichever_endpoints_are_secure(monkeypatch) -> None:
    monkeypatch.setattr(connection, "Client", created := Mock())
    monkeypatch.setattr(connection, "tls_context", dict)
    for secure, ca in product(product((False, True), repeat=2), ("", "ca")):
        files = {"ca_file": ca, "cert_file": "cert", "key_file": "key"}
        login = {"username": "ann", "password": "secret", "timeout_seconds": 3}
        creds = etcd3.client.get_secure_creds(ca, "key", "cert")
        members = [etcd3.Endpoint("a", port, secure[port], creds) for port in (0, 1)]
        client = etcd3.MultiEndpointEtcd3Client(members, 3, "ann", "secret", reconnect_seconds=4)
        urls = [f"http{'s' * secure[port]}://a:{port}" for port in (0, 1)]
        created.assert_called_with(urls, tls=files if any(secure) else None, **login)
        assert client.reconnect_seconds == 4
        # With a context, `Client` refuses to send the password to a plain URL.
        etcd3.client([*urls, " "], 0, *creds, 3, "ann", "secret")
        created.assert_called_with(urls, tls=files if ca or any(secure) else None, **login)
    etcd3.client(cert_key="ignored without TLS, as in python-etcd3")
    created.assert_called_with(ANY, username="", password="", tls=None, timeout_seconds=0)


@pytest.mark.slow
def test_calls_watches_and_locks_fail_over() -> None:
    with Cluster(3) as cluster, etcd3.client(cluster.endpoints) as client:
        events, _ = client.watch("k")
        with client.lock("jobs") as lock:
            used = client.put("k", "before").header.member_id
            next(member for member in cluster.members if member.member_id == used).kill()
            leader = cluster.wait_leader()
            leader.client.put("k", "after")
            assert [next(events).value, next(events).value] == [b"before", b"after"]
            assert 30 < lock.refresh()[0].TTL <= 60
            assert lock.is_acquired()
        assert leader.client.get(lock.key) is None


@pytest.mark.slow
def test_client_certificate_logs_in(init_cluster: InitCluster) -> None:
    admin = init_cluster.admin
    files = {"ca_cert": admin.ca_file, "cert_cert": admin.cert_file, "cert_key": admin.key_file}
    with etcd3.client(init_cluster.endpoints, timeout=WAIT_SECONDS, **files) as client:
        revision = client.put("k", "v").header.revision
        assert client.watch_once("k", start_revision=revision).value == b"v"


@pytest.mark.slow
def test_timeouts_differ_from_failed_connections(etcd: Server) -> None:
    link = etcd.link()
    with (
        etcd3.client(link.url, timeout=0.3) as hasty,
        etcd3.client(link.url, timeout=60) as patient,
    ):
        link.cut()
        with pytest.raises(exceptions.ConnectionTimeoutError):
            hasty.get("k")
        with pytest.raises(exceptions.WatchTimedOut):
            hasty.watch("k")
        link.crash()
        with pytest.raises(exceptions.ConnectionFailedError):
            patient.get("k")
        link.heal()
        assert patient.get("k") == (None, None)


@pytest.mark.slow
def test_reason_for_a_failed_connection_is_logged_once_per_outage(
    etcd: Server, caplog: pytest.LogCaptureFixture
) -> None:
    link = etcd.link()
    with etcd3.client(link.url) as client:
        for outages in (1, 2):
            link.crash()
            for _ in range(3):
                with pytest.raises(exceptions.ConnectionFailedError):
                    client.get("k")
            assert caplog.text.count("connection refused") == outages
            link.heal()
            assert client.get("k") == (None, None)


@pytest.mark.slow
def test_wrong_ca_is_explained_without_changing_the_message(
    etcd_factory, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    url, other_ca = etcd_factory(tls=True).url, Authority(tmp_path).path
    with (
        etcd3.client(url, ca_cert=other_ca) as client,
        pytest.raises(exceptions.ConnectionFailedError) as failed,
    ):
        client.get("k")
    assert str(failed.value) == "etcd connection failed"
    assert "certificate" in str(failed.value.__cause__)
    assert "ca_cert" in str(failed.value.__cause__)
    assert str(failed.value.__cause__) in caplog.messages


@pytest.mark.slow
def test_password_is_checked_at_once_and_the_token_is_renewed() -> None:
    with Server(tls=True) as etcd:
        settings = {"host": etcd.host, "port": etcd.port, "ca_cert": etcd.ca_file, "user": "app"}
        etcd3.client(**settings, password="not needed yet").close()
        etcd.enable_auth("root's")
        root = etcd.client
        root.user_add("app", "secret")
        root.role_add("app")
        root.role_grant_permission("app", "readwrite", "k")
        root.user_grant_role("app", "app")
        with pytest.raises(exceptions.RpcError, match="authentication failed"):
            etcd3.client(**settings, password="wrong")
        with etcd3.client(**settings, password="secret") as client:
            client.put("k", "v")
            root.user_passwd("app", "secret")  # This invalidates the token.
            assert client.get("k")[0] == b"v"
            with pytest.raises(exceptions.RpcError) as denied:
                client.watch_once("other", WAIT_SECONDS)
            assert denied.value.code().name == "PERMISSION_DENIED"


@pytest.mark.slow
def test_callback_may_fail_wait_for_a_watch_and_cancel_itself(
    client: etcd3.Etcd3Client, caplog: pytest.LogCaptureFixture
) -> None:
    seen = SimpleQueue()

    def callback(response: etcd3.watch.WatchResponse) -> None:
        seen.put(client.watch_once("k", start_revision=response.header.revision).value)
        if response.events[0].value == b"2":
            client.cancel_watch(watch_id)
        raise KeyError("a bug")

    watch_id = client.add_watch_callback("k", callback)
    client.add_watch_callback("end", lambda _: seen.put(b"end"))
    for value in (b"1", b"2"):
        client.put("k", value)
        assert seen.get(timeout=WAIT_SECONDS) == value
    client.put("k", "3")
    client.put("end", "")
    assert seen.get(timeout=WAIT_SECONDS) == b"end"
    assert caplog.text.count("KeyError: 'a bug'") == 2


@pytest.mark.slow
def test_filters_omit_events(client: etcd3.Etcd3Client) -> None:
    responses, _ = client.watch_response("k", filters=[etcdrpc.WatchCreateRequest.NOPUT])
    client.put("k", "v")
    client.delete("k")
    assert [*map(type, next(responses).events)] == [etcd3.events.DeleteEvent]


@pytest.mark.slow
def test_only_a_watch_that_asks_for_progress_receives_it() -> None:
    flag = "--experimental-watch-progress-notify-interval=100ms"
    with Server(flag) as etcd, etcd3.client(etcd.url) as client:
        changes, _ = client.watch_response("k")
        progress, _ = client.watch_response("other", progress_notify=True)
        assert [next(progress).events for _ in range(2)] == [[], []]
        revision = client.put("k", "v").header.revision
        assert next(changes).header.revision == revision


@pytest.mark.slow
@pytest.mark.parametrize("version", [0, 1])
def test_transaction_without_operations_sends_a_linearizable_read(
    client: etcd3.Etcd3Client, monkeypatch: pytest.MonkeyPatch, version: int
) -> None:
    monkeypatch.setattr(client, "_call", sent := Mock(wraps=client._call))
    assert client.transaction([client.transactions.version("k") == version]) == (not version, [])
    (operation,) = sent.call_args.args[0].failure
    assert operation.request_range == rpc.RangeRequest(b"k", count_only=True)


@pytest.mark.slow
def test_close_stops_watches_and_threads(etcd: Server) -> None:
    assert etcd.client.get("k") is None  # This starts the threads of the fixture's client.
    before = {*threading.enumerate()}
    with ThreadPoolExecutor() as threads, etcd3.client(etcd.url) as client:
        client.add_watch_callback("k", print)
        events = threads.submit(list, client.watch("k")[0])
    assert events.result() == []
    wait_for(lambda: {*threading.enumerate()} <= before, WAIT_SECONDS, "the threads to exit")


@pytest.mark.slow
def test_with_block_never_runs_without_the_lock(
    client: etcd3.Etcd3Client, etcd: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(etcd3.Lock.acquire, "__defaults__", (0,))
    holder = client.lock("jobs")
    assert holder.acquire()

    def enter() -> bool:
        with client.lock(b"jobs") as lock:
            return lock.is_acquired()

    with ThreadPoolExecutor() as threads:
        entered = threads.submit(enter)
        wait_for(lambda: etcd.watched() or entered.done(), WAIT_SECONDS, "the second attempt")
        holder.release()
        assert entered.result()


@pytest.mark.slow
def test_failed_attempt_leaves_no_lease_and_keeps_the_held_one(
    client: etcd3.Etcd3Client, etcd: Server
) -> None:
    lock = client.lock("jobs")
    assert (lock.acquire(0), lock.acquire(0)) == (True, False)
    assert etcd.client.lease_list() == (lock.refresh()[0].ID,)


@pytest.mark.slow
def test_lock_is_freed_if_the_response_to_its_transaction_is_lost(etcd: Server) -> None:
    etcd.disturb_next_write("lost", key="/locks/jobs")
    with etcd3.client(etcd.url) as client:
        with pytest.raises(exceptions.ConnectionFailedError):
            client.lock("jobs").acquire()
        assert client.lock("jobs").acquire(0)


@pytest.mark.slow
@pytest.mark.parametrize("in_transaction", [False, True])
def test_write_is_not_repeated_if_its_response_is_lost(etcd: Server, in_transaction: bool) -> None:
    etcd.disturb_next_write("lost", key="k")
    with etcd3.client([etcd.url, etcd.link().url]) as client:
        put = client.transactions.put("k", "v")
        with pytest.raises(exceptions.ConnectionFailedError):
            client.transaction([], [put]) if in_transaction else client.put("k", "v")
        assert client.get("k")[1].version == 1


@pytest.mark.slow
def test_snapshot_is_written_to_a_file_object(client: etcd3.Etcd3Client) -> None:
    client.put("k", "a value to look for")
    client.snapshot(file := io.BytesIO())
    assert b"a value to look for" in file.getvalue()


@pytest.mark.slow
def test_added_member_can_be_updated_and_removed() -> None:
    with Server() as spare, Cluster(3, "--strict-reconfig-check=false") as cluster:
        first, second = spare.link().url, spare.link().url
        with etcd3.client(cluster.leader.url) as client, Client(cluster.leader.url) as other:
            member = client.add_member([first])
            member.update([second])
            listed = {found.id: found.peer_urls for found in other.member_list()}
            assert (member.peer_urls, listed[member.id]) == ([first], (second,))
            member.remove()
            assert len([*client.members]) == 3


FORKING_PROGRAM = """
import os, queue, sys
from pyetcd.client import etcd3

def receive(key):
    seen = queue.SimpleQueue()
    etcd.add_watch_callback(key, seen.put)
    etcd.put(key, "")
    print(seen.get(timeout=30).events[0].key.decode(), flush=True)

etcd = etcd3.client(sys.argv[1])
receive("before")
if os.fork() == 0:
    receive("child")
    etcd.close()
    sys.exit()
os.wait()
receive("parent")
print([name for name in sys.modules if name.startswith(("grpc", "google.protobuf"))])
"""


@pytest.mark.slow
def test_program_forks_and_exits_with_open_watches_and_without_grpc(etcd: Server) -> None:
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", FORKING_PROGRAM, etcd.url]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert (result.stdout.split(), result.stderr) == (["before", "child", "parent", "[]"], "")


@pytest.mark.slow
def test_timeout_can_be_changed_between_calls(etcd: Server) -> None:
    link = etcd.link()
    with etcd3.client(link.url) as client:
        client.put("k", "v")
        link.cut()
        client.timeout = 0.2
        with pytest.raises(exceptions.ConnectionTimeoutError):
            client.get("k")
        assert client._client._client._endpoints.timeout_seconds == 0.2  # New watches use this.
        client.timeout = -1
        with pytest.raises(ValueError, match="must not be negative"):
            client.get("k")
        client.timeout = None
        healing = threading.Timer(0.8, link.heal)
        healing.start()
        assert client.get("k")[0] == b"v"
        healing.join()
        assert client._client._client._endpoints.timeout_seconds == 0


@pytest.mark.slow
def test_name_override_must_be_an_alternative_name_of_the_certificate(etcd_factory) -> None:
    def get(name: str) -> object:
        options = [("grpc.ssl_target_name_override", name)]
        with etcd3.client(server.url, ca_cert=server.ca_file, grpc_options=options) as client:
            return client.get("k")

    server = etcd_factory(tls=True)
    assert get("localhost") == (None, None)
    with pytest.raises(exceptions.ConnectionFailedError) as failed:
        get("server")  # Its common name
    assert "only a common name" in str(failed.value.__cause__)
