"""Open connections are closed when their certificate is no longer valid, and only then."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from pyetcd.base.certificates.files import TlsFiles
from pyetcd.base.certificates.tls import Certificates
from pyetcd.base.system.files import retry_while_held
from pyetcd.proxy.forwarding import MaybeSent, Relay, TimeLimits, read_body
from pyetcd.testing.certificates import Authority
from raft.transport.dialing import open_stream
from tests.pyetcd.base.certificates.helpers import crl, echo_port, echoes, install, server_of
from tests.raft.transport.conftest import Run, run
from tests.raft.transport.firewall import connect_around_firewall
from tests.raft.transport.members import QUICK, Member, cluster
from tests.support.polling import until

__all__ = ["run"]

INTERVAL = 0.01


@pytest.fixture(autouse=True)
def _poll_quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pyetcd.base.certificates.tls.RENEW_SECONDS", INTERVAL)
    monkeypatch.setattr("raft.transport.open_tls.SPREAD_SECONDS", 0)


def replace_file(path: str, content: bytes) -> None:
    """Windows refuses to replace a file while a thread is checking it for changes."""
    retry_while_held(lambda: install(path, content))


class Site:
    """Two CAs that everybody trusts at first."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.old, self.new = Authority(directory, "old"), Authority(directory, "new")
        self.only_new = Path(self.new.path).read_bytes()
        self.both = Path(self.old.path).read_bytes() + self.only_new

    def member(self, name: str, ca: Authority) -> tuple[Certificates, TlsFiles]:
        bundle, revoked = self.directory / f"{name}-ca.pem", self.directory / f"{name}.crl"
        bundle.write_bytes(self.both)
        revoked.write_bytes(crl())
        files = TlsFiles(*ca.issue(name), trusted_ca_file=str(bundle), crl_file=str(revoked))
        return Certificates(files), files

    def distrust(self, how: str, files: TlsFiles, unwanted: TlsFiles) -> None:
        """Make the owner of `files` reject a certificate of the old CA."""
        if how == "crl":
            replace_file(files.crl_file, crl(unwanted.cert_file))
        else:
            replace_file(files.trusted_ca_file, self.only_new)


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path)


@asynccontextmanager
async def connected(port: int, client: Certificates) -> AsyncIterator[tuple]:
    streams = await open_stream("127.0.0.1", port, client.client())
    try:
        assert await echoes(streams)
        yield streams
    finally:
        streams[1].transport.abort()


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("how", ["crl", "ca"])
@pytest.mark.parametrize("direction", ["incoming", "outgoing"])
def test_idle_connection_is_closed_while_valid_ones_stay_open(
    run: Run, site: Site, how: str, direction: str, caplog: pytest.LogCaptureFixture
) -> None:
    own, files = site.member("own", site.new)
    good, _ = site.member("good", site.new)
    lost, lost_files = site.member("lost", site.old)

    async def scenario() -> None:
        async with echo_port(own) as port, echo_port(good) as to_good, echo_port(lost) as to_lost:
            incoming = connected(port, good), connected(port, lost)
            outgoing = connected(to_good, own), connected(to_lost, own)
            first, second = incoming if direction == "incoming" else outgoing
            async with first as staying, second as closing:
                site.new.issue("own")
                site.distrust(how, files, lost_files)
                await until(closing[1].is_closing)
                await asyncio.sleep(3 * INTERVAL)
                assert await echoes(staying)

    run(scenario())
    assert caplog.text.count("closing open connections, such as one with 127.0.0.1") == 1


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("how", ["crl", "ca"])
def test_resumed_session_is_checked_like_any_other(run: Run, site: Site, how: str) -> None:
    own, files = site.member("own", site.new)
    _, lost = site.member("lost", site.old)
    client = ssl.create_default_context(cafile=site.new.path)
    client.load_cert_chain(lost.cert_file, lost.key_file)
    client.maximum_version = ssl.TLSVersion.TLSv1_2

    def connect(port: int, session: ssl.SSLSession | None) -> ssl.SSLSocket:
        plain = socket.create_connection(("127.0.0.1", port), timeout=10)
        return client.wrap_socket(plain, server_hostname="127.0.0.1", session=session)

    def visit(port: int) -> None:
        with connect(port, None) as first, connect(port, session := first.session) as resumed:
            resumed.sendall(b"x")
            assert resumed.session_reused
            assert resumed.recv(1) == b"x"
            site.distrust(how, files, lost)
            with suppress(ConnectionError, ssl.SSLEOFError):
                assert resumed.recv(1) == b""
        with suppress(ConnectionError, ssl.SSLError), connect(port, session) as again:
            again.sendall(b"x")
            assert again.recv(1) == b""

    async def scenario() -> None:
        async with echo_port(own) as port:
            await asyncio.to_thread(visit, port)

    run(scenario())


@pytest.mark.slow
@pytest.mark.parametrize("rejecting", ["dialer", "target"])
def test_relayed_connection_is_closed_although_the_relay_accepts_both_ends(
    run: Run, site: Site, rejecting: str
) -> None:
    ports = {name: site.member(name, site.old) for name in ("dialer", "relay", "target")}
    other = "target" if rejecting == "dialer" else "dialer"
    tuning = replace(QUICK, tick_seconds=0.01, silent_ticks=100)

    async def scenario() -> None:
        dialer, relay, target = (
            Member(number, tuning=tuning, server_tls=own.server, client_tls=own.client())
            for number, (own, _) in enumerate(ports.values(), 1)
        )
        async with cluster(dialer, relay, target, connect=False):
            connect_around_firewall(dialer, relay, target)
            await until(lambda: target.transport.relay_from(1) == 2, 40)
            own, files = ports[rejecting]
            site.distrust("crl", files, ports[other][1])
            own.renew()
            own.connections.recheck()
            await until(lambda: not target.transport.hears(1))
            await until(lambda: relay.transport.hears(1), 40)

    run(scenario())


@pytest.mark.slow
def test_proxy_stops_relaying_the_stream_of_a_revoked_member(run: Run, site: Site) -> None:
    own, files = site.member("proxy", site.new)
    member, member_files = site.member("member", site.old)

    async def stream(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
            await reader.read()

    async def scenario() -> None:
        async with await asyncio.start_server(stream, "127.0.0.1", 0, ssl=member.server) as server:
            relay, port = Relay(TimeLimits(0, 0, 0), own.client), server.sockets[0].getsockname()[1]
            response = await relay.send("GET", f"https://127.0.0.1:{port}/", [])
            site.distrust("crl", files, member_files)
            own.renew()
            own.connections.recheck()
            with pytest.raises(MaybeSent):
                await asyncio.wait_for(read_body(response), 10)
            await relay.close()

    run(scenario())


@pytest.mark.parametrize("how", ["crl", "ca"])
def test_handshake_that_began_before_the_change_is_refused(site: Site, how: str) -> None:
    own, files = site.member("own", site.new)
    lost, lost_files = site.member("lost", site.old)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = lost.client().wrap_bio(to_client, to_server, server_hostname="127.0.0.1")
    server = server_of(own).wrap_bio(to_server, to_client, server_side=True)
    for end in (client, server, client):
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()
    site.distrust(how, files, lost_files)
    own.renew()
    with pytest.raises(ssl.SSLError, match=r"is revoked|no longer trusted"):
        server.do_handshake()


@pytest.mark.asyncio
async def test_ca_file_that_is_briefly_incomplete_costs_no_connection(site: Site) -> None:
    own, files = site.member("own", site.new)
    client, _ = site.member("client", site.old)
    async with echo_port(own) as port, connected(port, client) as streams:
        own.stop()
        await own._check()
        for content in (site.only_new, site.both, site.both):
            replace_file(files.trusted_ca_file, content)
            await own._check()
        assert await echoes(streams)


@pytest.mark.asyncio
async def test_only_open_connections_from_others_count_as_incoming(site: Site) -> None:
    """The address check takes each of them for a possible relay."""
    own, _ = site.member("own", site.new)
    client, _ = site.member("client", site.new)
    async with echo_port(own) as port:
        async with connected(port, client):
            assert not list(client.connections.incoming())
            (accepted,) = own.connections.incoming()
        await until(accepted.is_closing, 30)
        assert not list(own.connections.incoming())


@pytest.mark.asyncio
async def test_peer_port_with_a_certificate_serves_nobody_without_tls(site: Site) -> None:
    async with echo_port(site.member("own", site.new)[0]) as port:
        reader, writer = await open_stream("127.0.0.1", port, None)
        with closing(writer), suppress(ConnectionError):
            writer.write(b"GET / HTTP/1.1\r\n\r\n")
            assert b"GET" not in await reader.read(100)
