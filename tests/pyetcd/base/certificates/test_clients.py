"""A client context verifies as strictly after its files have changed as it did before."""

import socket
import ssl
from pathlib import Path

import pytest

from pyetcd.base.certificates.clients import (
    RenewingContext,
    client_context,
    set_security_level,
    verify_as_go_does,
)
from pyetcd.testing.certificates import Authority
from tests.pyetcd.base.certificates.helpers import handshake, install


def in_use(context: ssl.SSLContext) -> ssl.SSLContext:
    """Return the context that new connections get, with and without a socket."""
    with context.wrap_socket(socket.socket(), server_hostname="member") as secure:
        buffers = ssl.MemoryBIO(), ssl.MemoryBIO()
        wrapped = context.wrap_bio(*buffers, server_hostname="member")
        assert (wrapped.context, wrapped.server_hostname) == (secure.context, "member")
        return secure.context


def trusts(client: ssl.SSLContext, authority: Authority) -> bool:
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(*authority.issue("member"))
    try:
        return bool(handshake(server, client))
    except ssl.SSLCertVerificationError:
        return False


@pytest.mark.sampled
def test_every_setting_survives_every_renewal(tmp_path, monkeypatch):
    monkeypatch.setenv("SSLKEYLOGFILE", str(tmp_path / "keys"))
    path = Authority(tmp_path).path
    context = client_context(path)
    expected = {
        "check_hostname": True,
        "verify_mode": ssl.CERT_REQUIRED,
        "hostname_checks_common_name": False,
        "keylog_filename": str(tmp_path / "keys"),
    }
    for name, value in (
        ("verify_flags", context.verify_flags | ssl.VERIFY_CRL_CHECK_LEAF),
        ("options", context.options | ssl.OP_NO_TICKET),
        ("minimum_version", ssl.TLSVersion.TLSv1_3),
        ("maximum_version", ssl.TLSVersion.TLSv1_3),
        ("check_hostname", False),
        ("verify_mode", ssl.CERT_NONE),
        ("verify_mode", ssl.CERT_REQUIRED),
        ("check_hostname", True),
    ):
        setattr(context, name, value)
        expected[name] = value
        before = in_use(context)
        install(path, Path(path).read_bytes())
        after = in_use(context)
        assert after is not before
        for used in (before, after):
            assert {setting: getattr(used, setting) for setting in expected} == expected


@pytest.mark.sampled
def test_ciphers_and_security_level_can_be_changed_before_and_after_a_renewal(tmp_path):
    path = Authority(tmp_path).path
    context = client_context(path)
    ciphers = context.get_ciphers()
    for level in (0, 1):
        in_use(context)
        set_security_level(context, level)
        for _ in range(2):
            used = in_use(context)
            assert (used.security_level, used.get_ciphers()) == (level, ciphers)
            install(path, Path(path).read_bytes())


@pytest.mark.slow
@pytest.mark.parametrize("source", ["argument", "keyword", "system"])
def test_only_the_authority_in_the_last_usable_file_is_trusted(tmp_path, monkeypatch, source):
    authorities = old, new, system = [Authority(tmp_path, name) for name in "abc"]
    path = tmp_path / "trusted.pem"
    install(path, Path(old.path).read_bytes())
    monkeypatch.setenv("SSL_CERT_FILE", str(path) if source == "system" else system.path)
    if source == "keyword":
        context = RenewingContext()
        context.load_verify_locations(cafile=path)
    else:
        context = client_context(str(path) if source == "argument" else None)
    for current, following in ((old, new), (new, old), (old, new)):
        assert [each for each in authorities if trusts(context, each)] == [current]
        if source != "system":
            install(path, b"half written")
            assert [each for each in authorities if trusts(context, each)] == [current]
        install(path, Path(following.path).read_bytes())


@pytest.mark.slow
def test_verification_like_gos_keeps_the_check_for_revocations():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags = ssl.VERIFY_X509_STRICT | ssl.VERIFY_CRL_CHECK_LEAF
    verify_as_go_does(context)
    assert context.verify_flags == ssl.VERIFY_X509_PARTIAL_CHAIN | ssl.VERIFY_CRL_CHECK_LEAF


@pytest.mark.slow
def test_system_needs_no_ca_file(tmp_path, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "missing"))
    authority = Authority(tmp_path)
    context = client_context(authority.path)
    assert trusts(context, authority)
    assert context.newest() is context


@pytest.mark.slow
def test_change_of_only_the_key_file_causes_a_renewal(tmp_path):
    context, (certificate, key) = RenewingContext(), Authority(tmp_path).issue("client")
    context.load_cert_chain(certificate, key)
    install(key, Path(key).read_bytes())
    assert context.newest() is not context
