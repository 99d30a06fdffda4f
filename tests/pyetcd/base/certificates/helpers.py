"""Handshakes in memory, revocation lists, and a port with real connections."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from pyetcd.base.certificates.tls import Certificates
from pyetcd.http.tls_port import PeerNetwork
from raft.transport.addresses import close_ports


def handshake(server: ssl.SSLContext, client: ssl.SSLContext) -> dict[str, object]:
    """Perform a handshake in memory; return the server's certificate. Raises SSLError."""
    return dict(shake_hands(server, client)[0].getpeercert() or {})


def shake_hands(
    server: ssl.SSLContext, client: ssl.SSLContext, session: ssl.SSLSession | None = None
) -> list[ssl.SSLObject]:
    """Like `handshake`, but return the client's and the server's end of the connection."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [
        client.wrap_bio(to_client, to_server, server_hostname="127.0.0.1", session=session),
        server.wrap_bio(to_server, to_client, server_side=True),
    ]
    for _ in range(4):
        for end in ends:
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                pass
    # What the server thinks of the client's certificate comes after the client is done (TLS 1.3).
    for end in ends:
        try:
            end.read(1)
        except ssl.SSLWantReadError:
            pass
    return ends


def server_of(certificates: Certificates) -> ssl.SSLContext:
    assert certificates.server is not None
    return certificates.server


def read_certificate(path: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate(Path(path).read_bytes())


def crl(
    *revoked: str,
    day: int = 0,
    number: int = 0,
    issuer: x509.Name | None = None,
    encoding: serialization.Encoding = serialization.Encoding.PEM,
    extension: x509.ExtensionType | None = None,
    entry_extension: x509.ExtensionType | None = None,
    critical: bool = True,
) -> bytes:
    """Return a list that revokes the certificates in some files. It expired long ago.

    Only the first entry gets `entry_extension`.
    """
    date = datetime(2020, 1, 1, tzinfo=UTC) + timedelta(days=day)
    name = issuer or x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "ca")])
    builder = x509.CertificateRevocationListBuilder(name, date, date)
    if number:
        builder = builder.add_extension(x509.CRLNumber(number), critical=False)
    if extension is not None:
        builder = builder.add_extension(extension, critical)
    for path in revoked:
        entry = x509.RevokedCertificateBuilder(read_certificate(path).serial_number, date)
        if entry_extension is not None and path == revoked[0]:
            entry = entry.add_extension(x509.InvalidityDate(date), critical=False)
            entry = entry.add_extension(entry_extension, critical)
        builder = builder.add_revoked_certificate(entry.build())
    signed = builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    return signed.public_bytes(encoding)


def install(path: str | Path, content: bytes) -> None:
    """Replace a file by renaming, which changes its state even within one clock tick."""
    new = Path(f"{path}.new")
    new.write_bytes(content)
    new.replace(path)


class _Echo(asyncio.Protocol):
    def connection_made(self, transport) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._transport.write(data)


@asynccontextmanager
async def echo_port(certificates: Certificates, host: str = "127.0.0.1") -> AsyncIterator[int]:
    """Run a peer port that echoes what it receives, and yield its number."""
    network = PeerNetwork(certificates)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    bound = socket.create_server((host, 0), family=family, dualstack_ipv6=":" in host)
    server = await network.serve(bound, _Echo, tls=certificates.server, handshake_seconds=10)
    certificates.start()
    try:
        yield bound.getsockname()[1]
    finally:
        certificates.stop()
        await close_ports([server])
        for transport in list(certificates.connections.incoming()):
            transport.abort()
        await asyncio.sleep(0)


async def echoes(streams: tuple[asyncio.StreamReader, asyncio.StreamWriter]) -> bool:
    reader, writer = streams
    if writer.is_closing():
        return False
    writer.write(b"x")
    try:
        return await reader.read(1) == b"x"
    except OSError:
        return False
