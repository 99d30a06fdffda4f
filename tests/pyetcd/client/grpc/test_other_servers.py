"""The client and pyetcdctl with etcd, its gRPC proxy, nginx and HAProxy, in common setups."""

import asyncio
import re
import shutil
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from pyetcd.client import AsyncClient, Client, Put, Refused, tls_context
from pyetcd.client.endpoints import Ranked
from pyetcd.client.v3 import watch_stream
from pyetcd.ctl.main import run
from pyetcd.testing import Server
from pyetcd.testing.certificates import Authority
from scripts.harness.processes import free_port
from scripts.harness.real_etcd import ETCD, needs_etcd
from tests.pyetcd.client.v3.servers import SERVERS, command_of
from tests.support.other_servers import (
    listening,
    needs_haproxy,
    needs_nginx,
    nginx_server,
    running_haproxy,
    running_nginx,
)

pytestmark = [pytest.mark.slow, pytest.mark.asyncio, needs_etcd]

# Debian's etcd is 3.4, whose TLS port uses another HTTP/2 server than its plain one.
ETCD_3_4 = shutil.which("etcd") or ""


@pytest.fixture(scope="module")
def without_gateway(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    command = ETCD, *etcd_flags(url), "--enable-grpc-gateway=false"
    with listening(port, *command, directory=tmp_path_factory.mktemp("etcd")):
        with Client(url, timeout_seconds=20) as client:
            client.put("started", "")
        yield url


def etcd_flags(url: str) -> tuple[str, ...]:
    return (
        *(f"--listen-client-urls={url}", f"--advertise-client-urls={url}"),
        f"--listen-peer-urls=http://127.0.0.1:{free_port()}",
        *("--heartbeat-interval=20", "--election-timeout=200"),
    )


async def use(client: AsyncClient) -> None:
    """Make more calls at once than nginx allows, and send more data than any window."""
    large = bytes(range(256)) * 5000
    async with AsyncExitStack() as stack:
        watches = await asyncio.gather(
            *(stack.enter_async_context(client.watch("n", wait_seconds=20)) for _ in range(20))
        )
        lock = await stack.enter_async_context(client.lock("l"))
        await client.put("large", large)
        assert await client.get_value("large") == large
        await client.delete("k")
        await asyncio.gather(*(client.put("k", "v") for _ in range(150)))
        assert (await client.get("k")).version == 150
        assert await client.lease_renew(lock.lease) == 10
        assert not await client.lease_revoke(123)
        with pytest.raises(Refused, match="future revision"):
            await client.get("k", revision=10**9)
        await client.put("n", "1")
        assert [(await anext(watch)).kv.value for watch in watches] == [b"1"] * 20


def check_pyetcdctl(capsys: pytest.CaptureFixture[str], *flags: str) -> None:
    assert [run([*flags, *words]) for words in (["put", "c", "1"], ["get", "c"])] == [0, 0]
    assert capsys.readouterr().out == "OK\nc\n1\n"


async def test_grpc_proxy(
    without_gateway: str, tmp_path: Path, capsys, caplog, monkeypatch
) -> None:
    port = free_port()
    flags = f"--endpoints={without_gateway}", f"--listen-addr=127.0.0.1:{port}"
    with listening(port, ETCD, "grpc-proxy", "start", *flags, directory=tmp_path):
        async with AsyncClient(f"127.0.0.1:{port}") as client:
            await use(client)
            monkeypatch.setattr(watch_stream, "CHECK_SECONDS", 0.3)
            async with client.watch("a") as first, client.watch("b") as second:
                await asyncio.sleep(1)
                await client.txn([], [Put("a", ""), Put("b", "")])
                assert [(await anext(watch)).kv.key for watch in (first, second)] == ["a", "b"]
        assert "stopped responding" not in caplog.text
        check_pyetcdctl(capsys, f"--endpoints=127.0.0.1:{port}")


@needs_nginx
@pytest.mark.parametrize(
    ("protocol", "forward"), [("http2", "grpc"), ("http2", "proxy"), ("", "proxy")]
)
async def test_nginx(etcd: Server, tmp_path: Path, capsys, protocol: str, forward: str) -> None:
    port, authority = free_port(), Authority(tmp_path)
    cert, key = authority.issue("nginx")
    replacements = {
        "127.0.0.1:2379": f"{etcd.host}:{etcd.port}",
        "443 ssl http2": f"127.0.0.1:{port} ssl {protocol}",
        "/etc/nginx/etcd.pem": cert,
        "/etc/nginx/etcd-key.pem": key,
    }
    server = nginx_server("Forward gRPC through nginx", replacements)
    if forward == "proxy":
        server = re.sub(r"location ~[^}]*}", "", server)
    with running_nginx(server, port, tmp_path):
        url = f"https://127.0.0.1:{port}"
        async with AsyncClient(url, tls=tls_context(ca_file=authority.path)) as client:
            await use(client)
            assert client._gateway.is_multiplexed == (forward == "grpc")
        check_pyetcdctl(capsys, f"--endpoints={url}", f"--cacert={authority.path}")


@needs_haproxy
@pytest.mark.parametrize(("path", "protocol"), [("/", "h2"), ("/v3/", "h1")])
async def test_haproxy(etcd: Server, capsys, path: str, protocol: str) -> None:
    with running_haproxy([etcd.url], path=path, protocol=protocol) as url:
        async with AsyncClient(url) as client:
            await use(client)
            assert client._gateway.is_multiplexed == (protocol == "h2")
        check_pyetcdctl(capsys, f"--endpoints={url}")


@needs_haproxy
async def test_write_fails_over_from_a_proxy_without_members(etcd: Server) -> None:
    with running_haproxy([f"http://127.0.0.1:{free_port()}"]) as url:
        async with AsyncClient(Ranked([url, etcd.url])) as client:
            await client.put("k", "v")
    assert etcd.client.get("k").version == 1


@needs_haproxy
async def test_dead_member_behind_a_proxy_does_not_cause_a_fallback(etcd: Server) -> None:
    with running_haproxy([f"http://127.0.0.1:{free_port()}", *[etcd.url] * 3]) as url:
        async with AsyncClient(url) as client:
            await client.put("k", "v")
            assert client._gateway.is_multiplexed


@pytest.mark.skipif(not ETCD_3_4, reason="needs Debian's etcd")
async def test_etcd_with_certificates_and_authentication(tmp_path: Path, capsys) -> None:
    """The gateway of such an etcd refuses every certificate that has a common name."""
    port, authority = free_port(), Authority(tmp_path)
    cert, key = authority.issue("root")
    url = f"https://127.0.0.1:{port}"
    flags = (
        *etcd_flags(url),
        *(f"--cert-file={cert}", f"--key-file={key}", f"--trusted-ca-file={authority.path}"),
        *("--client-cert-auth", "--bcrypt-cost=4"),
    )
    tls = tls_context(ca_file=authority.path, cert_file=cert, key_file=key)
    with listening(port, ETCD_3_4, *flags, directory=tmp_path):
        with Client(url, tls=tls, timeout_seconds=20) as root:
            root.user_add("root", "secret")
            root.role_add("root")
            root.user_grant_role("root", "root")
            root.auth_enable()
        for login in ({}, {"username": "root", "password": "secret"}):
            async with AsyncClient(url, tls=tls, **login) as client:
                await use(client)
        files = f"--cacert={authority.path}", f"--cert={cert}", f"--key={key}"
        check_pyetcdctl(capsys, f"--endpoints={url}", *files)


@pytest.mark.parametrize("server", SERVERS)
async def test_server_responds_to_the_checks_of_an_idle_watch(server, monkeypatch, caplog) -> None:
    monkeypatch.setattr(watch_stream, "CHECK_SECONDS", 0.3)
    with Server(command=command_of(server)) as etcd:
        async with AsyncClient(etcd.url) as client, client.watch("k", start_revision=3) as events:
            await asyncio.sleep(1.2)
            revisions = [await client.put("k", "") for _ in range(3)]
            assert [(await anext(events)).kv.mod_revision for _ in range(2)] == revisions[1:]
    assert "stopped responding" not in caplog.text


@needs_nginx
async def test_thousand_watches_fit_through_nginx(etcd: Server, tmp_path: Path) -> None:
    port = free_port()
    server = (
        f"server {{ listen {port} http2; location / {{ grpc_pass {etcd.host}:{etcd.port}; }} }}"
    )
    with running_nginx(server.replace("listen ", "listen 127.0.0.1:"), port, tmp_path):
        async with AsyncClient(f"127.0.0.1:{port}") as client, AsyncExitStack() as stack:
            watches = [await stack.enter_async_context(client.watch("k")) for _ in range(1000)]
            revision = await client.put("k", "v")
            assert {(await anext(watch)).kv.mod_revision for watch in watches} == {revision}
