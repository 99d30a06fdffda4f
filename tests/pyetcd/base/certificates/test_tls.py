"""Tests of the certificate files, their errors and their replacement."""

import asyncio
import datetime
import logging
import socket
import ssl
import subprocess
import time
from collections.abc import Callable
from contextlib import closing, nullcontext
from itertools import product
from pathlib import Path
from random import Random

import pytest
import trustme
from cryptography.hazmat.primitives import serialization

from pyetcd.base.certificates.clients import system_context
from pyetcd.base.certificates.contexts import TlsError
from pyetcd.base.certificates.files import CIPHERS, SelfSigned, TlsFiles, TlsProtocol
from pyetcd.base.certificates.self_signed import create_if_needed
from pyetcd.base.certificates.tls import (
    REMIND_SECONDS,
    RENEW_SECONDS,
    Certificates,
    certificate_serial,
)
from pyetcd.client.v2 import tls_context
from pyetcd.monitoring.certificates import certificate_metrics
from pyetcd.testing.certificates import Authority
from tests.pyetcd.base.certificates.helpers import crl, handshake, install, server_of
from tests.support.virtual_time import virtual


@pytest.fixture
def ca(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


def serial(server: ssl.SSLContext, client: ssl.SSLContext) -> object:
    return handshake(server, client)["serialNumber"]


def test_serial_number_is_in_lower_case_without_a_leading_zero() -> None:
    assert (
        certificate_serial(asyncio.BaseTransport({"peercert": {"serialNumber": "0AB0"}})) == "ab0"
    )
    assert certificate_serial(asyncio.BaseTransport()) == ""


def test_members_with_certificates_from_one_ca_connect(ca: Authority) -> None:
    cert, key = ca.issue("member")
    files = TlsFiles(cert, key, trusted_ca_file=ca.path, client_cert_auth=True)
    certificates = Certificates(files)
    found = handshake(server_of(certificates), certificates.client())
    assert ("IP Address", "127.0.0.1") in found["subjectAltName"]


def test_client_without_files_uses_the_system_trust_store() -> None:
    certificates = Certificates(TlsFiles())
    assert certificates.server is None
    assert certificates.client().verify_mode is ssl.CERT_REQUIRED
    assert certificates.client().check_hostname


def test_server_of_a_ca_in_the_system_trust_store_is_accepted(
    ca: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", ca.path)
    certificates = Certificates(TlsFiles(*ca.issue("member")))
    assert handshake(server_of(certificates), certificates.client())


@pytest.mark.slow
@pytest.mark.every_build
def test_verification_is_skipped_on_request(ca: Authority, tmp_path: Path) -> None:
    server = server_of(Certificates(TlsFiles(*ca.issue("member"))))
    files = TlsFiles(trusted_ca_file=Authority(tmp_path, "other").path)
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(server, Certificates(files).client())
    handshake(server, Certificates(files._replace(skips_verification=True)).client())


def test_outgoing_connections_use_the_separate_client_certificate(ca: Authority) -> None:
    files = TlsFiles(*ca.issue("member"), trusted_ca_file=ca.path, prefix="peer-")
    server = server_of(Certificates(files._replace(allowed_names=frozenset(["dialer"]))))
    cert, key = ca.issue("dialer")
    dialer = Certificates(files._replace(client_cert_file=cert, client_key_file=key))
    assert handshake(server, dialer.client())


def test_minimum_version_can_be_raised(ca: Authority) -> None:
    protocol = TlsProtocol(lowest=ssl.TLSVersion.TLSv1_3)
    server = server_of(Certificates(TlsFiles(*ca.issue("member"), protocol=protocol)))
    client = ssl.create_default_context(cafile=ca.path)
    assert handshake(server, client)
    client.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(ssl.SSLError):
        handshake(server, client)


def test_ed25519_certificate_is_accepted(tmp_path: Path) -> None:
    """Its signature has no separate hash, and its key has no size."""
    ca_cert, ca_key = openssl_pair(tmp_path, "-newkey ed25519 -subj /CN=ca")
    (folder := tmp_path / "member").mkdir()
    options = "-newkey ed25519 -subj /CN=member -addext subjectAltName=IP:127.0.0.1"
    pair = openssl_pair(folder, f"{options} -CA {ca_cert} -CAkey {ca_key}")
    certificates = Certificates(TlsFiles(*pair, trusted_ca_file=ca_cert, prefix="peer-"))
    assert handshake(server_of(certificates), certificates.client())


def test_system_cas_are_loaded_on_the_first_https_connection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Loading them would take a third of a member's start."""
    read: list[object] = []
    load = ssl.SSLContext.load_default_certs

    def spy(context: ssl.SSLContext, purpose: ssl.Purpose) -> None:
        read.append(context)
        load(context, purpose)

    monkeypatch.setattr(ssl.SSLContext, "load_default_certs", spy)
    certificates = Certificates(TlsFiles())
    assert read == []
    context = certificates.client()
    assert certificates.client() is context
    assert read == [context]


@pytest.mark.parametrize("flag", ["ca-file", "trusted-ca-file", "client-cert-auth"])
@pytest.mark.parametrize("prefix", ["", "peer-"])
def test_client_without_required_certificate_is_refused(
    ca: Authority, flag: str, prefix: str, caplog: pytest.LogCaptureFixture
) -> None:
    """As in etcd, an authority for clients requires their certificates."""
    certificates = Certificates(
        TlsFiles(
            *ca.issue("member"),
            ca_file=ca.path if flag == "ca-file" else "",
            trusted_ca_file=ca.path if flag != "ca-file" else "",
            client_cert_auth=flag == "client-cert-auth",
            prefix=prefix,
        )
    )
    bare = Certificates(TlsFiles(trusted_ca_file=ca.path)).client()
    with pytest.raises(ssl.SSLError):
        handshake(server_of(certificates), bare)
    assert handshake(server_of(certificates), certificates.client())
    port = "peer" if prefix else "client"
    assert f"rejected connection on {port} endpoint: peer did not return a certif" in caplog.text


def test_refused_client_learns_the_reason(ca: Authority) -> None:
    files = TlsFiles(*ca.issue("member"), trusted_ca_file=ca.path, client_cert_auth=True)
    bare = Certificates(TlsFiles(trusted_ca_file=ca.path)).client()

    async def main() -> None:
        context = server_of(Certificates(files))
        server = await asyncio.start_server(print, "127.0.0.1", 0, ssl=context)
        async with server:
            port = server.sockets[0].getsockname()[1]
            reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=bare)
            with pytest.raises(ssl.SSLError, match="certificate required"):
                await reader.read()
            writer.transport.abort()

    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.every_build
def test_client_without_certificate_is_accepted_by_default(ca: Authority) -> None:
    server = server_of(Certificates(TlsFiles(*ca.issue("member"))))
    assert handshake(server, Certificates(TlsFiles(trusted_ca_file=ca.path)).client())


@pytest.mark.parametrize("allowed", ["alice", "bob"])
def test_client_needs_an_allowed_common_name(
    ca: Authority, allowed: str, caplog: pytest.LogCaptureFixture
) -> None:
    files = TlsFiles(
        *ca.issue("member"), trusted_ca_file=ca.path, allowed_names=frozenset((allowed, "carol"))
    )
    server = server_of(Certificates(files))
    client = tls_context(ca_file=ca.path)
    client.load_cert_chain(*ca.issue("alice"))
    if allowed == "alice":
        assert handshake(server, client)
    else:
        with pytest.raises(ssl.SSLError, match='its common name "alice" is not allowed') as raised:
            handshake(server, client)
        assert str(raised.value).startswith("client certificate authentication failed: ")
        assert f"rejected connection on client endpoint: {raised.value}" in caplog.text


def test_members_check_each_others_host_names(ca: Authority) -> None:
    """Also in outgoing connections."""
    pair = ca.issue("member", "a.example")
    right, wrong = (
        Certificates(
            TlsFiles(
                *pair, trusted_ca_file=ca.path, prefix="peer-", allowed_hosts=frozenset([host])
            )
        )
        for host in ("a.example", "b.example")
    )
    assert handshake(server_of(right), right.client())
    for server, client in ((right, wrong), (wrong, right)):
        with pytest.raises(ssl.SSLError, match="it matches none of the allowed host names"):
            handshake(server_of(server), client.client())


@pytest.mark.slow
@pytest.mark.every_build
def test_server_certificate_needs_an_alternative_name(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Otherwise, a user whose common name is a host could pose as the server."""
    pair = openssl_pair(tmp_path, "-subj /CN=127.0.0.1")
    server = server_of(Certificates(TlsFiles(*pair)))
    assert "clients refuse this certificate, because it names no host" in caplog.text
    for client in (
        tls_context(ca_file=pair[0]),
        Certificates(TlsFiles(trusted_ca_file=pair[0])).client(),
    ):
        assert not client.hostname_checks_common_name
        with pytest.raises(ssl.SSLCertVerificationError, match="mismatch"):
            handshake(server, client)


@pytest.mark.slow
@pytest.mark.every_build
def test_self_signed_certificates_are_reused_until_they_expire(tmp_path: Path) -> None:
    files = TlsFiles(
        *(str(tmp_path / "fixtures" / name) for name in ("cert.pem", "key.pem")),
        prefix="peer-",
        self_signed=SelfSigned(("127.0.0.1", "a.example"), 1),
    )
    certificates = Certificates(files)
    assert Path(files.key_file).stat().st_mode & 0o777 == 0o600
    created = handshake(server_of(certificates), tls_context(ca_file=files.cert_file))
    assert created["subjectAltName"] == (("IP Address", "127.0.0.1"), ("DNS", "a.example"))
    handshake(server_of(Certificates(files)), certificates.client())
    first = Path(files.cert_file).read_bytes()
    Certificates(files)
    assert Path(files.cert_file).read_bytes() == first
    create_if_needed(SelfSigned(("a",), 0), tmp_path / "cert", tmp_path / "key")
    ended = (tmp_path / "cert").read_bytes()
    create_if_needed(SelfSigned(("a",), 1), tmp_path / "cert", tmp_path / "key")
    assert (tmp_path / "cert").read_bytes() != ended


@pytest.mark.slow
@pytest.mark.every_build
def test_ca_without_key_usage_is_accepted(tmp_path: Path) -> None:
    """`openssl req -x509` makes such ones, and Python 3.13 refuses them by default."""
    pair = openssl_pair(tmp_path, "-subj /CN=a -addext subjectAltName=IP:127.0.0.1")
    server = server_of(Certificates(TlsFiles(*pair)))
    for client in (tls_context(ca_file=pair[0]), system_context()):
        assert not client.verify_flags & ssl.VerifyFlags.VERIFY_X509_STRICT
        assert client.verify_flags & ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN
    assert handshake(server, tls_context(ca_file=pair[0]))


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("prefix", ["", "peer-"])
@pytest.mark.parametrize("restriction", ["", "allowed_names", "allowed_hosts"])
def test_port_accepts_exactly_the_certificates_that_pass_every_check_as_its_files_change(
    ca: Authority, tmp_path: Path, prefix: str, restriction: str
) -> None:
    random, bundle, revoked = Random(prefix + restriction), tmp_path / "cas", tmp_path / "crl"
    issuers = [Authority(tmp_path, name) for name in ("old", "new")]
    clients = {}
    for issuer, name in product(issuers, ("a.example", "a.example.org", "b.example")):
        cert, key = issuer.issue(name, name)
        client = tls_context(ca_file=ca.path)
        client.load_cert_chain(cert, key)
        clients[issuer, name, str(Path(cert).rename(f"{issuer.path}-{name}"))] = client
    allowed = frozenset(("a.example", "b.example"))
    files = TlsFiles(
        *ca.issue("member"),
        trusted_ca_file=str(bundle),
        client_cert_auth=True,
        prefix=prefix,
        crl_file=str(revoked),
        **({restriction: allowed} if restriction else {}),
    )
    port = server = None
    for day in range(8):
        # The files change together or separately, and the port keeps its first context.
        if day % 3 != 1:
            trusted = random.sample(issuers, random.randint(1, 2))
            install(bundle, b"".join(Path(issuer.path).read_bytes() for issuer in trusted))
        if day % 3 != 2:
            listed = random.sample([cert for _, _, cert in clients], 2)
            install(revoked, crl(*listed, day=day))
        port = port or Certificates(files)
        port.renew()
        server = server or server_of(port)
        for (issuer, name, cert), client in clients.items():
            is_valid = issuer in trusted and cert not in listed
            is_allowed = name in allowed or not restriction
            with nullcontext() if is_valid and is_allowed else pytest.raises(ssl.SSLError):
                handshake(server, client)


@pytest.mark.slow
@pytest.mark.every_build
def test_protocols_before_tls_1_2_are_refused(ca: Authority) -> None:
    certificates = Certificates(TlsFiles(*ca.issue("member")))
    assert certificates.server is not None
    for context in (certificates.server.newest, certificates.client()):
        assert context.minimum_version is ssl.TLSVersion.TLSv1_2


@pytest.mark.slow
@pytest.mark.every_build
def test_connections_use_only_the_allowed_ciphers_and_versions(ca: Authority) -> None:
    protocol = TlsProtocol(
        highest=ssl.TLSVersion.TLSv1_2,
        ciphers=CIPHERS["TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"],
    )
    certificates = Certificates(TlsFiles(*ca.issue("member"), protocol=protocol))
    server = server_of(certificates)
    client = ssl.create_default_context(cafile=ca.path)
    handshake(server, client)
    client.set_ciphers("ECDHE-ECDSA-AES128-GCM-SHA256")
    with pytest.raises(ssl.SSLError):
        handshake(server, client)
    client.minimum_version = ssl.TLSVersion.TLSv1_3
    client.set_ciphers("DEFAULT")
    with pytest.raises(ssl.SSLError):
        handshake(server, client)


@pytest.mark.slow
@pytest.mark.every_build
def test_replaced_certificate_is_used_for_the_next_connection(ca: Authority) -> None:
    cert, key = ca.issue("member")
    certificates = Certificates(TlsFiles(cert, key, trusted_ca_file=ca.path))
    server = server_of(certificates)
    before = serial(server, certificates.client())
    certificates.renew()
    assert serial(server, certificates.client()) == before
    ca.issue("member")
    certificates.renew()
    assert serial(server, certificates.client()) != before


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_session_from_a_rotated_ca_cannot_be_resumed(
    ca: Authority, tmp_path: Path, version: ssl.TLSVersion
) -> None:
    """OpenSSL resumes sessions without verifying the client's certificate again."""
    files = TlsFiles(*ca.issue("member"), trusted_ca_file=ca.path, client_cert_auth=True)
    certificates = Certificates(files)
    client = ssl.create_default_context(cafile=ca.path)
    client.load_cert_chain(*ca.issue("client"))
    client.maximum_version = version

    async def welcome(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            writer.write(b"welcome")
            await reader.read()

    async def scenario() -> None:
        server = await asyncio.start_server(welcome, "127.0.0.1", 0, ssl=certificates.server)
        async with server:
            address = server.sockets[0].getsockname()

            def connect(session: ssl.SSLSession | None = None) -> tuple[ssl.SSLSession, bool]:
                with (
                    socket.create_connection(address, timeout=10) as plain,
                    client.wrap_socket(
                        plain, server_hostname="127.0.0.1", session=session
                    ) as secure,
                ):
                    if secure.recv(7) != b"welcome":
                        raise ConnectionError("refused")
                    session, reused = secure.session, bool(secure.session_reused)
                    assert session is not None
                    assert not session.has_ticket
                    secure.unwrap()  # a session that breaks off cannot be resumed anyway
                    return session, reused

            session, _ = await asyncio.to_thread(connect)
            session, reused = await asyncio.to_thread(connect, session)
            assert reused == (version is ssl.TLSVersion.TLSv1_2)
            Authority(tmp_path)
            certificates.renew()
            with pytest.raises(OSError):
                await asyncio.to_thread(connect, session)

    asyncio.run(scenario())


@pytest.mark.sampled
@pytest.mark.every_build
def test_certificate_without_its_new_key_is_not_used(
    ca: Authority, caplog: pytest.LogCaptureFixture
) -> None:
    cert, key = ca.issue("member")
    certificates = Certificates(TlsFiles(cert, key, trusted_ca_file=ca.path))
    server = server_of(certificates)
    for count in (1, 2):
        before = serial(server, certificates.client())
        new_cert, new_key = map(Path, ca.issue("new"))
        Path(cert).write_bytes(new_cert.read_bytes())
        with caplog.at_level(logging.WARNING):
            certificates.renew()
            certificates.renew()
        assert caplog.text.count("keeping the old ones") == count
        assert "private key does not match public key" in caplog.text
        assert serial(server, certificates.client()) == before
        Path(key).write_bytes(new_key.read_bytes())
        certificates.renew()
        assert serial(server, certificates.client()) != before


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_timer_reloads_changed_files(ca: Authority) -> None:
    certificates = Certificates(TlsFiles(*ca.issue("member")))
    certificates.start()
    for _ in range(2):
        before = certificates.client()
        ca.issue("member")
        await asyncio.sleep(1.1 * RENEW_SECONDS)
        assert certificates.client() is not before
    certificates.stop()
    certificates.stop()


def test_weak_certificate_is_accepted_with_a_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Clusters from the time of etcd 2 have RSA keys of 1024 bits."""
    options = "-newkey rsa:1024 -subj /CN=old -addext subjectAltName=IP:127.0.0.1"
    cert, key = openssl_pair(tmp_path, options)
    files = TlsFiles(cert, key, trusted_ca_file=cert, client_cert_auth=True)
    certificates = Certificates(files)
    assert handshake(server_of(certificates), certificates.client())
    client = tls_context(ca_file=cert, cert_file=cert, key_file=key)
    assert handshake(server_of(certificates), client)
    assert [record.getMessage() for record in caplog.records] == [
        f"{flag} {cert}: the certificate is weak: its key is too short; replace it"
        for flag in ("--cert-file", "--trusted-ca-file")
    ]


@pytest.mark.slow
@pytest.mark.every_build
def test_weak_certificate_from_a_public_ca_is_rejected() -> None:
    strict = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).security_level
    assert Certificates(TlsFiles()).client().security_level == strict > 0
    assert tls_context().security_level == strict


def openssl_pair(directory: Path, options: str) -> tuple[str, str]:
    """Create a certificate that is its own authority; return the paths of it and its key."""
    cert, key = str(directory / "own.pem"), str(directory / "own-key.pem")
    if "-newkey" not in options:
        options += " -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    command = f"openssl req -x509 -days 365 -nodes {options} -out {cert} -keyout {key}"
    subprocess.run(command.split(), check=True, capture_output=True)
    return cert, key


def missing_cert(ca: Authority, tmp_path: Path) -> TlsFiles:
    return TlsFiles(str(tmp_path / "none.pem"), ca.issue("a")[1])


def missing_key(ca: Authority, tmp_path: Path) -> TlsFiles:
    return TlsFiles(ca.issue("a")[0], str(tmp_path / "none.pem"), prefix="peer-")


def missing_authority(ca: Authority, tmp_path: Path) -> TlsFiles:
    return TlsFiles(*ca.issue("a"), trusted_ca_file=str(tmp_path / "none.pem"))


def empty_authority(ca: Authority, tmp_path: Path) -> TlsFiles:
    (tmp_path / "none.pem").touch()
    return TlsFiles(*ca.issue("a"), ca_file=str(tmp_path / "none.pem"))


def other_key(ca: Authority, _: Path) -> TlsFiles:
    return TlsFiles(ca.issue("a")[0], ca.issue("b")[1])


def no_certificate(ca: Authority, tmp_path: Path) -> TlsFiles:
    (tmp_path / "none.pem").write_text("no PEM")
    return TlsFiles(str(tmp_path / "none.pem"), ca.issue("a")[1])


def locked_key(ca: Authority, tmp_path: Path) -> TlsFiles:
    cert, key = ca.issue("a")
    secret = serialization.load_pem_private_key(Path(key).read_bytes(), None)
    (tmp_path / "locked.pem").write_bytes(
        secret.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.BestAvailableEncryption(b"word"),
        )
    )
    return TlsFiles(cert, str(tmp_path / "locked.pem"))


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize(
    ("make", "line"),
    [
        (missing_cert, "--cert-file: open {dir}/none.pem: no such file or directory"),
        (missing_key, "--peer-key-file: open {dir}/none.pem: no such file or directory"),
        (missing_authority, "--trusted-ca-file: open {dir}/none.pem: no such file or directory"),
        (empty_authority, "--ca-file {dir}/none.pem: no certificates in it (no certificate or crl"),
        (
            other_key,
            "--key-file {dir}/b-key.pem: private key does not match public key in --cert-f",
        ),
        (
            no_certificate,
            "--cert-file {dir}/none.pem, --key-file {dir}/a-key.pem: not a certificat",
        ),
        (locked_key, "--key-file {dir}/locked.pem: the key has a passphrase, which is not support"),
    ],
)
def test_unusable_file_is_reported_with_its_flag(
    ca: Authority, tmp_path: Path, make: Callable[[Authority, Path], TlsFiles], line: str
) -> None:
    files = make(ca, tmp_path)
    with pytest.raises(TlsError) as raised:
        Certificates(files)
    text = str(raised.value)
    assert text.startswith(line.format(dir=tmp_path))
    assert "\n" not in text


@pytest.mark.parametrize("wrong", range(3), ids=["certificate", "key", "CA"])
def test_file_in_utf_16_is_refused_with_the_remedy(ca: Authority, wrong: int) -> None:
    paths = [*ca.issue("member"), ca.path]
    install(paths[wrong], Path(paths[wrong]).read_text().encode("utf-16"))
    with pytest.raises(TlsError, match=f"{paths[wrong]}.*save it as PEM in UTF-8"):
        Certificates(TlsFiles(*paths[:2], trusted_ca_file=paths[2]))


def test_file_that_cannot_be_normalized_is_reported_with_its_flag(
    ca: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cert, key = ca.issue("member")
    install(cert, Path(cert).read_bytes().replace(b"\n", b"\\n"))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))
    with pytest.raises(TlsError, match=f"--cert-file {cert}, --key-file {key}: no such file"):
        Certificates(TlsFiles(cert, key))


@pytest.fixture
def expiring(tmp_path: Path) -> Callable[[datetime.timedelta], tuple[str, str]]:
    """Return a function that writes a certificate with this remaining time, and its key."""
    authority = trustme.CA()

    def write(remaining: datetime.timedelta) -> tuple[str, str]:
        end = datetime.datetime.now(datetime.UTC) + remaining
        leaf = authority.issue_cert("127.0.0.1", not_after=end)
        cert, key = tmp_path / "ending.pem", tmp_path / "ending-key.pem"
        leaf.cert_chain_pems[0].write_to_path(cert)
        leaf.private_key_pem.write_to_path(key)
        return str(cert), str(key)

    return write


@pytest.mark.parametrize(
    ("remaining", "text"),
    [
        (datetime.timedelta(days=-3), "has expired at"),
        (datetime.timedelta(hours=3), "expires in less than a day, at"),
        (datetime.timedelta(days=1, hours=1), "expires in 1 day, at"),
        (datetime.timedelta(days=29, hours=1), "expires in 29 days, at"),
        (datetime.timedelta(days=31), None),
    ],
)
def test_expiring_certificate_is_logged_at_start_and_reload(
    expiring, caplog: pytest.LogCaptureFixture, remaining: datetime.timedelta, text: str | None
) -> None:
    pair = expiring(remaining)
    files = TlsFiles(*pair, trusted_ca_file=pair[0], prefix="peer-")
    certificates = Certificates(files)
    expected = [
        f"{flag} {pair[0]}: the certificate {text}"
        for flag in ("--peer-cert-file", "--peer-trusted-ca-file")
        if text
    ]
    found = [record.getMessage() for record in caplog.records]
    assert [line.partition(" 20")[0] for line in found] == expected
    assert all("; replace the file, no restart is needed" in line for line in found)
    assert all("pyetcd init renew" in line for line in found)
    caplog.clear()
    expiring(remaining)
    certificates.renew()
    assert len(caplog.records) == len(expected)
    caplog.clear()
    expiring(datetime.timedelta(days=90))
    certificates.renew()
    assert caplog.records == []


def test_ca_that_expires_first_is_reported(
    expiring, ca: Authority, caplog: pytest.LogCaptureFixture
) -> None:
    bundle = Path(ca.path)
    bundle.write_bytes(
        bundle.read_bytes() + Path(expiring(datetime.timedelta(days=-1))[0]).read_bytes()
    )
    Certificates(TlsFiles(trusted_ca_file=ca.path))
    assert "certificate 2 of 2 has expired" in caplog.text


@pytest.mark.slow
@pytest.mark.every_build
def test_expired_certificate_bundled_with_its_key_is_reported_once(
    expiring, caplog: pytest.LogCaptureFixture
) -> None:
    cert, key = map(Path, expiring(datetime.timedelta(days=-1)))
    cert.write_bytes(cert.read_bytes() + key.read_bytes())
    Certificates(TlsFiles(str(cert), str(cert)))
    assert caplog.text.count("has expired") == 1


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_warning_of_an_expired_certificate_is_repeated_daily(
    expiring, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    # A second stands for an hour.
    monkeypatch.setattr("pyetcd.base.certificates.tls.RENEW_SECONDS", 1)
    monkeypatch.setattr("pyetcd.base.certificates.tls.REMIND_SECONDS", REMIND_SECONDS / 3600)
    certificates = Certificates(TlsFiles(*expiring(datetime.timedelta(days=-1))))
    certificates.start()
    await asyncio.sleep(2.5 * 24)
    certificates.stop()
    assert caplog.text.count("has expired") == 3


@pytest.mark.slow
@pytest.mark.every_build
def test_each_file_has_one_expiry_metric_even_if_ports_share_it(expiring, ca: Authority) -> None:
    cert, key = expiring(datetime.timedelta(days=50))
    clients = Certificates(TlsFiles(cert, key, trusted_ca_file=ca.path))
    metric, _ = certificate_metrics(clients, Certificates(TlsFiles(cert, key, prefix="peer-")))
    ends = {path: seconds for (path,), seconds in metric.rows}
    assert ends.keys() == {cert, ca.path}
    assert ends[cert] == pytest.approx(time.time() + 50 * 86400, abs=60)


@pytest.mark.parametrize("name", ["cert", "key"])
@pytest.mark.parametrize("damage", ["empty", "truncated", "of another pair"])
def test_unusable_self_signed_pair_is_generated_again(
    name: str, damage: str, tmp_path: Path
) -> None:
    wanted, cert, key = SelfSigned(("a",), 1), tmp_path / "cert", tmp_path / "key"
    create_if_needed(wanted, cert, key)
    create_if_needed(wanted, tmp_path / "other/cert", tmp_path / "other/key")
    size = {"empty": 0, "truncated": 100}.get(damage)
    (tmp_path / name).write_bytes((tmp_path / "other" / name).read_bytes()[:size])
    create_if_needed(wanted, cert, key)
    ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(cert, key)
