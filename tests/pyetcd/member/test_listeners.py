"""Whom each port of a member or proxy admits, and whom they trust when they dial."""

import asyncio
import ssl
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import product
from pathlib import Path

import pytest
import trustme

from pyetcd.config.proxies import parse_grpc_proxy
from pyetcd.member import Environment, RunningMember
from pyetcd.member.bootstrap.remote import http_get, look, real_network
from pyetcd.proxy import Proxy
from pyetcd.proxy.commands import start_grpc_proxy
from pyetcd.proxy.discovery.options import read_options
from pyetcd.proxy.discovery.service import DiscoveryService
from pyetcd.testing.certificates import Authority
from raft import PeerRejected
from raft.transport.addresses import close_ports
from raft.transport.handshake import Hello
from scripts.harness.processes import free_port
from tests.pyetcd.base.certificates.helpers import crl, install
from tests.pyetcd.member_world import World, in_loop
from tests.support.http import request
from tests.support.polling import time_limit, until

# Without this header, a waiting member would hold the request.
IMPATIENT = "Grpc-Metadata-hasleader: true"


class Site:
    """The flags of a process that has one CA for clients and another for peers."""

    def __init__(self, directory: Path) -> None:
        self.ports = {name: free_port() for name in ("client", "metrics", "peer", "remote")}
        self.urls = {name: f"https://127.0.0.1:{port}" for name, port in self.ports.items()}
        self.crl, self.world = directory / "crl", World(directory)
        self.cas = {side: Authority(directory, side) for side in ("client", "peer")}
        self.visitors = {side: ca.issue(f"visiting-{side}") for side, ca in self.cas.items()}
        install(self.crl, crl())

    def tls_flags(self, side: str) -> list[str]:
        prefix, ca = "peer-" if side == "peer" else "", self.cas[side]
        files = zip(("cert", "key", "trusted-ca"), (*ca.issue(f"own-{side}"), ca.path), strict=True)
        flags = [f"--{prefix}{name}-file={path}" for name, path in files]
        return [*flags, f"--{side}-crl-file={self.crl}"]

    def context(self, side: str, protocol: int = ssl.PROTOCOL_TLS_CLIENT) -> ssl.SSLContext:
        """Return a context that trusts both CAs, with a certificate from that of `side`, if any."""
        context = ssl.SSLContext(protocol)
        for ca in self.cas.values():
            context.load_verify_locations(ca.path)
        if side in self.visitors:
            context.load_cert_chain(*self.visitors[side])
        return context

    @asynccontextmanager
    async def run(self, kind: str, *more: str):
        urls = self.urls
        config = self.world.config(
            0,
            *(f"--listen-{name}-urls={urls[name]}" for name in ("client", "metrics", "peer")),
            *self.tls_flags("client"),
            *self.tls_flags("peer"),
            f"--initial-advertise-peer-urls={urls['peer']}",
            f"--initial-cluster=m0={urls['peer']},m1={urls['remote']}",
            f"--initial-cluster-state={'auto' if kind == 'waiting member' else 'new'}",
            "--proxy=on" if kind == "proxy" else "--data-dir=memory:",
            "--election-timeout=20000",  # This also limits the time for a handshake.
            *more,
        )
        async with AsyncExitStack() as stack, time_limit():
            if kind == "grpc-proxy":
                flags = [f"--listen-addr={urls['client']}", f"--metrics-addr={urls['metrics']}"]
                flags += [f"--endpoints={urls['remote']}", f"--cacert={self.cas['peer'].path}"]
                flags += ["--endpoints-auto-sync-interval=10ms", *self.tls_flags("client")]
                proxy = await start_grpc_proxy(parse_grpc_proxy(["start", *flags]))
                stack.push_async_callback(proxy.stop)
            elif kind == "proxy":
                stack.push_async_callback((await Proxy.start(config)).stop)
            else:
                await start_member(config, stack)
            yield


async def start_member(config, stack: AsyncExitStack) -> None:
    """Return once the member has started, or is waiting for its cluster."""
    stages = [str]
    environment = Environment(on_stage=stages.append)
    starting = asyncio.create_task(
        RunningMember.start(config, die=print, on_removed=print, environment=environment)
    )
    stack.push_async_callback(asyncio.wait, [starting])
    stack.callback(starting.cancel)
    await until(lambda: starting.done() or "no cluster is responding" in stages[-1]())
    if starting.done():
        stack.push_async_callback(starting.result().abort)


async def head_from(port: int, context: ssl.SSLContext | None, sent: bytes = b"") -> bytes:
    """Return the head of the response, or b"" if the connection is refused."""
    with suppress(OSError, asyncio.IncompleteReadError):
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
        try:
            writer.write(sent or request("GET", "/v2/config/local/proxy", headers=[IMPATIENT]))
            return await reader.readuntil(b"\r\n\r\n")
        finally:
            writer.transport.abort()
    return b""


PORTS = {
    "member": ["client", "metrics", "peer"],
    "waiting member": ["client", "metrics", "peer"],
    "proxy": ["client"],
    "grpc-proxy": ["client", "metrics"],
}


@pytest.mark.slow
@in_loop
async def test_waiting_member_serves_browsers_only_under_a_known_name(tmp_path):
    site = Site(tmp_path)
    plain = {name: free_port() for name in PORTS["waiting member"]}
    flags = [
        f"--listen-{name}-urls={site.urls[name]},http://127.0.0.1:{port}"
        for name, port in plain.items()
    ]
    async with site.run("waiting member", *flags):
        for port, host in product(plain.values(), ("foreign.example", "localhost")):
            headers = [f"Host: {host}", "Accept-Language: en"]
            head = await head_from(port, None, request("GET", "/", headers=headers, version="1.0"))
            assert (head.split()[1] == b"403") == (host != "localhost"), (port, host)


@pytest.mark.slow
@pytest.mark.parametrize("kind", PORTS)
@in_loop
async def test_port_admits_only_certificates_of_its_own_ca_until_they_are_revoked(
    tmp_path, monkeypatch, kind
):
    monkeypatch.setattr("pyetcd.base.certificates.tls.RENEW_SECONDS", 0.02)
    site = Site(tmp_path)
    callers = {side: site.context(side) for side in ("client", "peer", "nobody")} | {"plain": None}
    admitted = {site.ports[name]: "peer" if name == "peer" else "client" for name in PORTS[kind]}
    # A URL without TLS must not open the other ports.
    mixed = [
        f"--listen-{name}-urls={site.urls[name]},http://127.0.0.1:{free_port()}"
        for name in PORTS[kind]
    ]
    async with site.run(kind, *mixed):
        for port, caller in product(admitted, callers):
            assert bool(await head_from(port, callers[caller])) == (caller == admitted[port])
        install(site.crl, crl(*(cert for cert, _ in site.visitors.values()), day=1))
        for port, caller in admitted.items():
            while await head_from(port, callers[caller]):  # noqa: ASYNC110
                await asyncio.sleep(0.02)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["member", "waiting member"])
@in_loop
async def test_peer_port_enforces_the_address_match_from_the_start(tmp_path, kind):
    site = Site(tmp_path)
    ca = trustme.CA()
    install(path := site.cas["peer"].path, Path(path).read_bytes() + ca.cert_pem.bytes())  # noqa: ASYNC240
    async with site.run(kind, "--peer-require-address-match"):
        for host in ("127.0.0.1", "192.0.2.1"):
            ca.issue_cert(host).configure_cert(context := site.context("nobody"))
            assert bool(await head_from(site.ports["peer"], context)) == (host == "127.0.0.1")


@pytest.mark.sampled
@pytest.mark.parametrize("kind", PORTS)
@pytest.mark.parametrize("issuer", ["peer", "client"])
@in_loop
async def test_only_a_server_from_the_members_ca_receives_anything(tmp_path, kind, issuer):
    site, received = Site(tmp_path), []
    context = site.context(issuer, ssl.PROTOCOL_TLS_SERVER)

    async def accept(reader, writer) -> None:
        try:
            await writer.start_tls(context)
            received.append(await reader.read(1) != b"")
        except OSError:
            received.append(False)
        writer.transport.abort()

    server = await asyncio.start_server(accept, "127.0.0.1", site.ports["remote"])
    async with site.run(kind):
        # A member first asks for the member list, and then dials with its Raft transport.
        await until(lambda: received.count(issuer == "peer") > (kind == "member"))
    await close_ports([server])
    await until(lambda: len(asyncio.all_tasks()) == 1)
    assert any(received) == (issuer == "peer")


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["member", "waiting member"])
@pytest.mark.parametrize("has_password", [False, True])
@in_loop
async def test_initial_member_tells_its_peers_of_a_root_password(tmp_path, kind, has_password):
    site = Site(tmp_path)
    install(path := tmp_path / "password", b"secret")
    async with site.run(kind, *([f"--initial-root-password-file={path}"] if has_password else [])):
        answer = await http_get(f"{site.urls['peer']}/members", lambda: site.context("peer"))
    assert answer.has_root_password == has_password


@pytest.mark.sampled
@pytest.mark.parametrize("more", [[], ["--ui=off", "--enable-v2=false"]])
@in_loop
async def test_client_port_checks_origins_and_hosts_whatever_it_serves(tmp_path, more):
    flags = "--data-dir=memory:", "--cors=http://friend", "--host-whitelist=x"
    world = World(tmp_path, 1, *flags, *more)
    member, (port,) = await world.start(), world.client_ports
    for host, origin, status in [
        ("x", "friend", 200),
        ("x", f"127.0.0.1:{port}", 200),
        ("x", f"127.0.0.1:{world.peer_ports[0]}", 403),
        ("x", "stranger", 403),
        ("friend", "friend", 421),
    ]:
        sent = request("POST", "/v3/kv/put", b'{"key": "YQ=="}', [f"Origin: http://{origin}"])
        head = await head_from(port, None, sent.replace(b"Host: x", f"Host: {host}".encode()))
        assert int(head.split()[1]) == status
    assert (await world.ask("POST", "/ui/keys/children", "{}"))[0] == (404 if more else 200)
    await member.abort()


@pytest.mark.slow
@in_loop
async def test_revocations_of_both_ports_survive_a_restart_with_an_older_list(tmp_path):
    site, saved = Site(tmp_path), tmp_path / "data/member"
    for content in (crl(*(cert for cert, _ in site.visitors.values()), day=1), crl()):
        install(site.crl, content)
        async with site.run("member", f"--data-dir={saved.parent}"):
            for side in site.visitors:
                assert not await head_from(site.ports[side], site.context(side))
                await until((saved / f"revoked-{side}s.json").exists)


@pytest.mark.slow
@in_loop
async def test_waiting_member_reports_every_url_of_every_member_that_has_dialed_it(tmp_path):
    site, urls = Site(tmp_path), sorted(f"https://127.0.0.1:{free_port()}" for _ in range(4))
    network = real_network(lambda: site.context("peer"))
    async with site.run("waiting member"):
        for number, own in enumerate((urls[:2], urls[2:]), 1):
            with pytest.raises((OSError, PeerRejected)):
                await network.ask(site.urls["peer"], Hello(number, number, 9, "", tuple(own)))
        (page,) = await look([site.urls["peer"]], network, timeout_seconds=60)
    assert page.dialers == tuple(urls)


@pytest.mark.slow
@in_loop
async def test_discovery_service_with_a_certificate_serves_nobody_without_tls(tmp_path):
    site = Site(tmp_path)
    options = read_options([f"--listen={site.urls['client']}", *site.tls_flags("client")[:2]])
    service = await DiscoveryService.start(options, site.urls["remote"])
    for context in (site.context("nobody"), None):
        assert bool(await head_from(site.ports["client"], context)) == bool(context)
    await service.stop()


@pytest.mark.sampled
@pytest.mark.parametrize("is_optional", [False, True])
@in_loop
async def test_revocation_closes_open_connections_even_if_tls_is_optional(
    tmp_path, monkeypatch, is_optional
):
    monkeypatch.setattr("pyetcd.base.certificates.tls.RENEW_SECONDS", 0.02)
    site = Site(tmp_path)
    urls = [site.urls["client"], f"http://127.0.0.1:{site.ports['client']}"][: 1 + is_optional]
    async with site.run("member", f"--listen-client-urls={','.join(urls)}"):
        address = "127.0.0.1", site.ports["client"]
        reader, writer = await asyncio.open_connection(*address, ssl=site.context("client"))
        writer.write(request("GET", "/ui/live"))  # This stream never times out.
        assert await reader.read(1)
        install(site.crl, crl(site.visitors["client"][0], day=1))
        with suppress(OSError):
            await reader.read()
        writer.transport.abort()
