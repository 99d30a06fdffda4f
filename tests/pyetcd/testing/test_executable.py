"""The same tests run with a real etcd in another process."""

import asyncio
import base64
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from unittest import SkipTest

import grpc
import pytest

from pyetcd.client import AsyncClient, ClientError, LeaseLost, Unavailable
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.testing import Cluster, Server
from pyetcd.testing.gateway import call
from tests.pyetcd.testing.calls import put_for

pytestmark = pytest.mark.slow

# Of our client, of a JSON request, and of grpcio
FAILURES = (ClientError, OSError, grpc.RpcError)

PYETCD = f"{sys.executable} -m pyetcd"
ETCD = shutil.which("etcd")


@pytest.fixture(
    params=[
        PYETCD,
        pytest.param(ETCD, marks=pytest.mark.skipif(ETCD is None, reason="etcd is not installed")),
    ],
    ids=["pyetcd", "etcd"],
)
def command(request: pytest.FixtureRequest) -> str:
    name: str = request.param
    return name


@pytest.fixture
def server(command: str) -> Iterator[Server]:
    with Server(command=command) as server:
        yield server


@contextmanager
def writer(transport: str, server: Server) -> Iterator[Callable[[str, str], object]]:
    """Return a function that sets a key."""

    def put_json(key: str, value: str) -> object:
        key, value = (base64.b64encode(text.encode()).decode() for text in (key, value))
        return call(server.url, "kv/put", key=key, value=value)

    if transport != "grpcio":
        yield put_json if transport == "json" else server.client.put
        return
    with grpc.insecure_channel(f"{server.host}:{server.port}") as channel:
        put = channel.unary_unary("/etcdserverpb.KV/Put")
        yield lambda key, value: put(PutRequest(key.encode(), value.encode()).encode(), timeout=10)


def test_executable_inherits_its_settings_but_no_backup_location(tmp_path, monkeypatch):
    monkeypatch.setenv("ETCD_WAL_DIR", str(tmp_path / "wal"))
    # Each of these would keep the server from starting.
    (tmp_path / "etcd.yaml").write_text("backup-dir: ftp://backups")
    monkeypatch.setenv("ETCD_CONFIG_FILE", str(tmp_path / "etcd.yaml"))
    monkeypatch.setenv("ETCD_BACKUP_DIR", "ftp://backups")
    monkeypatch.setenv("ETCD_IF_BACKUPS_EXIST", "restore")
    with Server(command=PYETCD) as server:
        server.client.put("k", "v")
        assert (tmp_path / "wal").is_dir()


def test_executable_restarts_with_its_keys(server: Server) -> None:
    server.client.put("k", "v")
    server.kill()
    server.start()
    assert server.client.get("k").value == b"v"
    server.stop()
    server.start()
    server.pause()
    server.resume()
    assert server.client.get("k").value == b"v"


def test_executable_is_empty_after_a_reset(server: Server) -> None:
    first = server.client.put("k", "v")
    server.reset()
    assert server.client.get("k") is None
    assert server.client.put("k", "v") == first


def test_executable_waits_for_expiring_leases(server: Server) -> None:
    put_for(server, "k", ttl=2)
    server.advance(2)
    assert server.client.get("k") is None


def test_executable_expires_leases_even_if_a_client_renews_them(server: Server) -> None:
    put_for(server, "long", ttl=100)
    server.enable_auth("secret")
    with ExitStack() as renewed:
        lease = renewed.enter_context(server.client.lease(ttl_seconds=2))
        server.client.put("short", "v", lease=lease)
        server.advance(2)
        assert server.client.get("short") is None
        assert server.client.get("long")
        with pytest.raises(LeaseLost):
            renewed.close()


def test_executable_can_advance_time_after_auth_is_disabled(server: Server) -> None:
    server.enable_auth("secret")
    server.client.auth_disable()
    put_for(server, "k", ttl=2)
    server.advance(2)
    assert server.client.get("k") is None
    assert server.leader_id == server.member_id


def test_executable_skips_tests_that_ask_for_watched_keys(server: Server) -> None:
    with pytest.raises(SkipTest, match="only in-process servers report which keys"):
        server.watched()


def test_single_writes_to_an_executable_are_disturbed(server: Server) -> None:
    for transport in ("pyetcd.client", "json", "grpcio"):
        disturb_single_writes(server, transport)
    asyncio.run(disturb_writes_beside_other_calls(server))


def disturb_single_writes(server: Server, transport: str) -> None:
    with writer(transport, server) as put:
        put("a", "1")
        server.disturb_next_write("lost", key="b")
        put("a", "2")
        with pytest.raises(FAILURES):
            put("b", "1")
        assert server.client.get_value("b") == b"1"
        server.disturb_next_write("refused")
        with pytest.raises(FAILURES, match=r"too many requests|RESOURCE_EXHAUSTED"):
            put("b", "2")
        assert server.client.get_value("b") == b"1"
        server.disturb_next_write("late", delay_seconds=0.2)
        started = time.monotonic()
        put("b", "x" * 200_000)
        assert time.monotonic() - started >= 0.2
        server.disturb_next_write("refused")
        server.end_faults()
        put("b", "3")


async def disturb_writes_beside_other_calls(server: Server) -> None:
    """Check that a fault affects only its write, although all calls share one connection."""
    async with AsyncClient(server.url) as client, client.watch("late", wait_seconds=10) as events:
        server.disturb_next_write("late", delay_seconds=60)
        late = asyncio.create_task(client.put("late", "1"))
        assert (await anext(events)).kv.value == b"1"
        server.disturb_next_write("lost")
        with pytest.raises(Unavailable) as lost:
            await client.put("lost", "1")
        assert lost.value.maybe_done
        assert await client.get_value("lost") == b"1"
        assert not late.done()
        late.cancel()


def test_executable_with_tls_skips_tests_that_disturb_writes(command: str) -> None:
    with Server(tls=True, command=command) as server:
        server.client.put("k", "v")
        with pytest.raises(SkipTest, match=r"this needs --etcd-exec .* without TLS"):
            server.disturb_next_write("lost")


def test_executables_form_a_cluster(command: str) -> None:
    with Cluster(3, command=command) as cluster:
        old = cluster.leader
        old.client.put("k", "v")
        old.kill()
        assert cluster.leader.client.get("k").value == b"v"
        with pytest.raises(SkipTest, match="only in-process clusters can be part"):
            cluster.partition([0], [1, 2])


def test_executable_that_does_not_start_shows_its_log() -> None:
    server = Server("--max-txn-ops=many", command=PYETCD)
    with pytest.raises(RuntimeError, match=r"(?s)failed to start: .*=many .*\n.*invalid"):
        server.start()
    server.close()
