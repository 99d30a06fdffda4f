"""A test can crash or cut off one client, and let only that client's leases expire."""

import asyncio
import socket
import ssl
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress

import aetcd
import etcd3gw
import pytest

from pyetcd.client import AsyncClient, Client, LeaseLost, Unavailable
from pyetcd.testing import ClientLink, Cluster, Server
from pyetcd.testing.gateway import call
from scripts.harness.processes import wait_for
from tests.pyetcd.client.v3.servers import command_of
from tests.pyetcd.testing.calls import SECONDS, put_for, stop_clock

Worker = Callable[[ClientLink, str], AbstractContextManager[object]]

PUT = b'POST /v3/kv/put HTTP/1.1\r\nHost: etcd\r\nContent-Length: 15\r\n\r\n{"key": "aw=="}'
PROGRAM = """
import sys
from pyetcd.client import Client

with Client(sys.argv[1]) as client, client.register(sys.argv[2], "", ttl_seconds=30):
    print(flush=True)
    input()
"""


@contextmanager
def our_client(link: ClientLink, key: str) -> Iterator[None]:
    with Client(link.endpoints) as client, client.register(key, "", ttl_seconds=30):
        yield


@contextmanager
def grpc_client(link: ClientLink, key: str) -> Iterator[None]:
    async def register() -> aetcd.Client:
        client = aetcd.Client(link.host, link.port)
        await client.put(key.encode(), b"", lease := await client.lease(30))
        call(link.url, "lease/keepalive", ID=lease.id)
        return client

    with closing(asyncio.new_event_loop()) as loop:
        client = loop.run_until_complete(register())
        yield
        loop.run_until_complete(client.close())


@contextmanager
def json_client(link: ClientLink, key: str) -> Iterator[None]:
    client = etcd3gw.client(link.host, link.port)
    with client.session:
        client.put(key, "", lease := client.lease(30))
        lease.refresh()
        yield


@contextmanager
def process(link: ClientLink, key: str) -> Iterator[None]:
    command = [sys.executable, "-c", PROGRAM, link.url, key]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        try:
            assert child.stdout.readline()
            yield
        finally:
            child.kill()


def keys(etcd: Server) -> list[str]:
    return [kv.key for kv in etcd.client.get_prefix("").kvs]


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize(
    ("worker", "fail"),
    [
        (our_client, ClientLink.crash),
        (our_client, ClientLink.cut),
        (json_client, ClientLink.crash),
        (grpc_client, ClientLink.cut),
        pytest.param(process, ClientLink.crash, marks=pytest.mark.slow),
    ],
)
def test_failed_worker_disappears_and_the_healthy_one_stays(
    etcd: Server, worker: Worker, fail: Callable[[ClientLink], None]
) -> None:
    link = etcd.link()
    with worker(etcd.link(), "healthy"), worker(link, "failed"):
        put_for(etcd, "unrenewed", ttl=60)
        fail(link)
        etcd.advance(20, keep_alive=True)
        assert keys(etcd) == ["failed", "healthy", "unrenewed"]
        etcd.advance(10, keep_alive=True)
        assert keys(etcd) == ["healthy", "unrenewed"]
        etcd.advance(100, keep_alive=True)
        assert keys(etcd) == ["healthy"]
        etcd.advance(30)
        assert keys(etcd) == []
        link.heal()


@pytest.mark.slow
def test_leases_that_nobody_renews_expire_behind_a_connected_link(etcd: Server) -> None:
    link, runs = etcd.link(), []
    with Client(link.url) as client, client.run_every("job", 300, runs.append):
        wait_for(lambda: runs)
        client.put("token", "", ttl_seconds=100)
        client.put("other", "", lease=int(call(link.url, "lease/grant", TTL=100)["ID"]))
        etcd.advance(310, keep_alive=True)
        assert not {"token", "other"} & {*keys(etcd)}
        wait_for(lambda: len(runs) == 2)


def test_lease_belongs_to_the_client_that_renewed_it_last(etcd: Server) -> None:
    supervisor, worker = etcd.link(), etcd.link()
    for key, granter, renewer in (
        ("handed over", supervisor.url, worker.url),
        ("taken over", worker.url, supervisor.url),
        ("without a link", supervisor.url, etcd.url),
    ):
        lease = call(granter, "lease/grant", TTL=30)["ID"]
        etcd.client.put(key, "", lease=int(lease))
        call(renewer, "lease/keepalive", ID=lease)
    worker.crash()
    etcd.advance(30, keep_alive=True)
    assert keys(etcd) == ["taken over"]


@pytest.mark.slow
def test_shortest_lease_is_kept_alive_with_tls_and_users(monkeypatch: pytest.MonkeyPatch) -> None:
    stop_clock(monkeypatch)
    with Server("--bcrypt-cost=4", tls=True) as etcd:
        etcd.enable_auth("secret")
        tls = ssl.create_default_context(cafile=etcd.ca_file)
        client = Client(etcd.link().url, username="root", password="secret", tls=tls)
        with client:
            client.put("k", "v", lease=(lease := client.lease_grant(1)))
            client.lease_renew(lease)
            etcd.advance(1500.5, keep_alive=True)
            assert keys(etcd) == ["k"]


@pytest.mark.asyncio
async def test_lock_passes_to_the_next_waiter(etcd: Server) -> None:
    link = etcd.link()

    async def wait_for_lock() -> int:
        async with AsyncClient(etcd.link().url) as client, client.lock("l") as lock:
            return lock.token

    async with AsyncClient(link.url) as holder:
        with suppress(LeaseLost):
            async with holder.lock("l") as lock:
                waiter = asyncio.create_task(wait_for_lock())
                await asyncio.to_thread(wait_for, lambda: lock.key in etcd.watched())
                link.crash()
                etcd.advance(10, keep_alive=True)
                assert await waiter > lock.token


# The TTLs and the clients' timeouts. A test that waited for one of them would time out.
LONG_SECONDS = 300
BLOCKS = {
    "lease": lambda client: client.lease(LONG_SECONDS),
    "lock": lambda client: client.lock("l", ttl_seconds=LONG_SECONDS),
    "campaign": lambda client: client.campaign("l", "a", ttl_seconds=LONG_SECONDS),
}


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("block", BLOCKS)
@pytest.mark.parametrize("fixture", ["etcd", pytest.param("etcd_cluster", marks=pytest.mark.slow)])
def test_partitioned_holder_learns_of_its_loss_from_advance(
    request, fixture: str, block: str
) -> None:
    etcd = request.getfixturevalue(fixture)
    link = etcd.link()
    with Client(link.endpoints, timeout_seconds=LONG_SECONDS) as client, ExitStack() as holding:
        held = holding.enter_context(BLOCKS[block](client))
        link.cut()
        etcd.advance(LONG_SECONDS / 2)
        assert held.is_held
        etcd.advance(LONG_SECONDS / 2)
        assert not held.is_held
        assert client.wait_lost(held, wait_seconds=SECONDS)
        with pytest.raises(LeaseLost):
            holding.close()


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.asyncio
@pytest.mark.parametrize("block", BLOCKS)
async def test_advance_cancels_the_context_of_a_partitioned_holder(
    etcd: Server, block: str
) -> None:
    async def hold() -> None:
        async with (
            AsyncClient(link.url, timeout_seconds=LONG_SECONDS) as client,
            BLOCKS[block](client),
        ):
            link.cut()
            etcd.advance(LONG_SECONDS)
            await asyncio.sleep(LONG_SECONDS)

    link = etcd.link()
    with pytest.raises(LeaseLost):
        await hold()


def test_crashed_holder_exits_its_context_without_an_error(etcd: Server) -> None:
    link = etcd.link()
    with Client(link.url) as client, client.lock("l", ttl_seconds=60) as lock:
        link.crash()
        etcd.advance(60)
        assert lock.is_held


def test_crash_drops_connections_and_refuses_new_ones_until_healed(etcd: Server) -> None:
    link = etcd.link()
    with Client(link.url) as client, client.watch("k"):
        assert etcd.watched() == ["k"]
        link.crash()
        with pytest.raises(Unavailable, match="refused"):
            client.put("k", "v")
        wait_for(lambda: not etcd.watched())
        link.heal()
        client.put("k", "v")


@contextmanager
def held_up_put(link: ClientLink) -> Iterator[socket.socket]:
    with socket.create_connection((link.host, link.port)) as connection:
        connection.settimeout(0.05)
        link.cut()
        connection.sendall(PUT)
        with pytest.raises(TimeoutError):
            connection.recv(1)
        connection.settimeout(SECONDS)
        yield connection


@pytest.mark.slow
@pytest.mark.every_build
def test_cut_stalls_requests_until_healed(etcd: Server) -> None:
    link = etcd.link()
    with held_up_put(link) as connection:
        assert keys(etcd) == []
        link.heal()
        assert connection.recv(12) == b"HTTP/1.1 200"
        assert keys(etcd) == ["k"]


@pytest.mark.slow
@pytest.mark.every_build
def test_reset_heals_links_and_discards_stalled_data(etcd: Server) -> None:
    link = etcd.link()
    with held_up_put(link) as connection:
        etcd.reset()
        with suppress(ConnectionResetError):
            assert connection.recv(1) == b""
    assert "kvs" not in call(link.url, "kv/range", key="aw==")


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("stop", [Server.kill, Server.stop])
def test_link_refuses_connections_while_its_server_is_down(
    etcd: Server, stop: Callable[[Server], None]
) -> None:
    """Otherwise a client could not know that its write was not applied, and would not retry."""
    with Client(etcd.link().url) as client:
        stop(etcd)
        with pytest.raises(Unavailable, match="refused"):
            client.put("k", "v")
        etcd.start()
        client.put("k", "v")


def test_link_is_closed_with_its_server() -> None:
    with Server() as etcd:
        link = etcd.link()
    assert not link.is_connected
    with pytest.raises(RuntimeError, match="is closed; create another one"):
        link.heal()
    link.close()


@pytest.mark.slow
def test_injected_faults_affect_links(etcd: Server) -> None:
    link = etcd.link()
    etcd.inject_faults(seed=1)
    with pytest.raises(ConnectionError):
        [call(link.url, "kv/put", key="aw==") for _ in range(100)]


@pytest.mark.slow
def test_healthy_worker_stays_although_its_member_has_failed(etcd_cluster: Cluster) -> None:
    healthy, failed = etcd_cluster.link(), etcd_cluster.link()
    with our_client(healthy, "healthy"), our_client(failed, "failed"):
        failed.crash()
        etcd_cluster.members[0].kill()
        etcd_cluster.advance(60, keep_alive=True)
        assert [keys(member) for member in etcd_cluster.members[1:]] == [["healthy"]] * 2
        for endpoint in failed.endpoints:
            with pytest.raises(OSError, match="refused"):
                call(endpoint, "kv/range", key="aw==")


@pytest.mark.slow
def test_clients_of_real_etcd_renew_their_own_leases() -> None:
    flags = "--heartbeat-interval=10", "--election-timeout=100"
    with (
        Server(*flags, command=command_of("etcd")) as etcd,
        Client(etcd.link().url) as healthy,
        healthy.register("healthy", "", ttl_seconds=3),
    ):
        put_for(etcd, "unrenewed", ttl=1)
        etcd.advance(2, keep_alive=True)
        assert keys(etcd) == ["healthy"]
