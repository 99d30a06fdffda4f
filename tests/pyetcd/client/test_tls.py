"""The TLS context of long-running programs."""

import asyncio
import os
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import uvloop
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from pyetcd.client import tls_context
from pyetcd.client.async_stream import Resolver, open_stream
from pyetcd.client.errors import BadSetting
from pyetcd.client.http import is_silent
from pyetcd.client.transport import Address
from pyetcd.testing.certificates import Authority


@asynccontextmanager
async def member(cert: str, key: str, ca_file: str) -> AsyncIterator[Callable[..., object]]:
    """Yield a function that connects to a server, and returns the user that it sees."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca_file)
    context.verify_mode = ssl.CERT_REQUIRED
    # Since Python 3.13, the default refuses short certificates such as those of this test.
    context.verify_flags &= ~ssl.VerifyFlags.VERIFY_X509_STRICT
    context.load_cert_chain(cert, key)

    async def answer(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        subject = writer.get_extra_info("peercert")["subject"]
        writer.write(dict(pair for part in subject for pair in part)["commonName"].encode())
        writer.close()

    server = await asyncio.start_server(answer, "127.0.0.1", 0, ssl=context)

    async def connect(client: ssl.SSLContext) -> str:
        port = server.sockets[0].getsockname()[1]
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=client)
        try:
            return (await reader.read()).decode()
        finally:
            writer.close()

    async with server:
        yield connect


def join(path: Path, *parts: str) -> str:
    path.write_bytes(b"".join(Path(part).read_bytes() for part in parts))
    return str(path)


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.asyncio
async def test_new_connections_use_renewed_certificate_files(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, new = Authority(tmp_path, "old"), Authority(tmp_path, "new")
    trusted = join(tmp_path / "trusted.pem", old.path)
    both = join(tmp_path / "both.pem", old.path, new.path)
    cert, key = old.issue("ann")
    # The names stay valid when the program changes its working directory.
    monkeypatch.chdir(tmp_path)
    trusted_name, cert_name, key_name = map(os.path.relpath, (trusted, cert, key))
    client = tls_context(ca_file=trusted_name, cert_file=cert_name, key_file=key_name)
    monkeypatch.chdir("/")
    async with (
        member(*old.issue("before"), both) as before,
        member(*new.issue("after"), both) as after,
    ):
        assert await before(client) == "ann"
        with pytest.raises(ssl.SSLCertVerificationError):
            await after(client)
        renewed, renewed_key = new.issue("bob")
        os.replace(renewed, cert)
        # The key does not fit yet.
        assert await before(client) == "ann"
        assert await before(client) == "ann"
        assert len(caplog.records) == 1
        os.replace(renewed_key, key)
        os.replace(new.path, trusted)
        assert await after(client) == "bob"
        with pytest.raises(ssl.SSLCertVerificationError):
            await before(client)
        # Settings of the program stay.
        client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
        assert await before(client) == "bob"


class Revocations:
    """An authority that can revoke its only certificate."""

    def __init__(self, directory: Path) -> None:
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "ca")])
        self.file = directory / "crl.pem"
        now = datetime.now(UTC)
        self._times = now - timedelta(days=1), now + timedelta(days=1)
        self.ca_file, self.cert, self.key = (
            str(directory / f"{name}.pem") for name in ("ca", "cert", "key")
        )
        # Both have the same key.
        for path, name, serial in ((self.ca_file, "ca", 6), (self.cert, "member", 7)):
            subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
            cert = (
                x509.CertificateBuilder(self._name, subject, self._key.public_key(), serial)
                .not_valid_before(self._times[0])
                .not_valid_after(self._times[1])
                .add_extension(x509.BasicConstraints(name == "ca", None), True)
                .sign(self._key, hashes.SHA256())
            )
            Path(path).write_bytes(cert.public_bytes(serialization.Encoding.PEM))
        self.write_key(serialization.NoEncryption())

    def write_key(self, encryption: serialization.KeySerializationEncryption) -> None:
        encoding = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
        Path(self.key).write_bytes(self._key.private_bytes(*encoding, encryption))

    def write_list(self, *serials: int) -> None:
        builder = x509.CertificateRevocationListBuilder(self._name, *self._times)
        for serial in serials:
            revoked = x509.RevokedCertificateBuilder(serial, self._times[0]).build()
            builder = builder.add_revoked_certificate(revoked)
        signed = builder.sign(self._key, hashes.SHA256())
        self.file.write_bytes(signed.public_bytes(serialization.Encoding.PEM))


@pytest.mark.asyncio
async def test_new_connections_use_the_latest_revocation_list(tmp_path: Path) -> None:
    authority = Revocations(tmp_path)
    authority.write_list()
    files = {"ca_file": authority.ca_file, "cert_file": authority.cert, "key_file": authority.key}
    client = tls_context(**files, crl_file=str(authority.file))
    client.check_hostname = False
    async with member(authority.cert, authority.key, authority.ca_file) as connect:
        assert await connect(client) == "member"
        authority.write_list(7)
        anonymous = tls_context(ca_file=authority.ca_file, crl_file=str(authority.file))
        anonymous.check_hostname = False
        for context in (client, anonymous):
            with pytest.raises(ssl.SSLCertVerificationError, match="certificate revoked"):
                await connect(context)


@pytest.mark.slow
@pytest.mark.every_build
def test_unusable_revocation_list_and_key_are_explained(tmp_path: Path) -> None:
    authority = Revocations(tmp_path)
    with pytest.raises(BadSetting, match=r"cert\.pem has no list of revoked certificates"):
        tls_context(ca_file=authority.cert, crl_file=authority.cert)
    with pytest.raises(BadSetting, match=r"gone\.pem: No such file"):
        tls_context(crl_file=str(tmp_path / "gone.pem"))
    authority.write_key(serialization.BestAvailableEncryption(b"hush"))
    with pytest.raises(BadSetting, match=r"key\.pem has a passphrase"):
        tls_context(cert_file=authority.cert, key_file=authority.key)


def test_blocking_client_notices_that_an_idle_connection_was_closed(tmp_path: Path) -> None:
    """After a restart of the member, a write on it would have an unknown outcome."""
    authority = Authority(tmp_path, "ca")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(*authority.issue("member"))
    near, far = socket.socketpair()
    with ThreadPoolExecutor(1) as thread:
        accepted = thread.submit(context.wrap_socket, far, server_side=True)
        client = tls_context(ca_file=str(authority.path))
        with client.wrap_socket(near, server_hostname="127.0.0.1") as connection:
            with accepted.result():
                connection.setblocking(False)
                assert is_silent(connection)
            assert not is_silent(connection)


@pytest.mark.slow
@pytest.mark.every_build
def test_handshakes_that_are_cancelled_at_any_point_log_nothing_in_uvloop(etcd_factory) -> None:
    etcd, errors = etcd_factory(tls=True), []
    tls, address = tls_context(ca_file=etcd.ca_file), Address(etcd.host, etcd.port, True, "")

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: errors.append(context["message"]))
        for iterations in range(2, 8):
            dials = [loop.create_task(open_stream(address, tls, Resolver())) for _ in range(40)]
            for _ in range(iterations):
                await asyncio.sleep(0)
            for dial in dials:
                dial.cancel()
            for dial in dials:
                with suppress(asyncio.CancelledError):
                    (await dial).close()

    uvloop.run(main())
    assert errors == []
