"""Peer URLs, ports and error texts are those that users know from etcd."""

import errno
import socket

import pytest

from raft.transport.addresses import address_text, bind_tcp, describe, host_of, parse_url


def test_parse_url_returns_host_port_and_tls() -> None:
    assert parse_url("http://127.0.0.1:2380") == ("127.0.0.1", 2380, False)
    assert parse_url("https://[::1]:7001/") == ("::1", 7001, True)
    assert parse_url("http://[fe80::1%25eth0]:1") == ("fe80::1%eth0", 1, False)
    assert parse_url("unix://a:1") == ("./a:1", 0, False)
    assert parse_url("unixs:///run/a") == ("/run/a", 0, True)
    assert parse_url("http://b\u00fccher.example:1") == ("xn--bcher-kva.example", 1, False)


@pytest.mark.parametrize(
    "url", ["", "h:1", "http://h", "unix://", "http://:1", "http://h:x", "http://\u00fc..b:1"]
)
def test_parse_url_without_host_or_port_raises(url: str) -> None:
    with pytest.raises(ValueError):
        parse_url(url)


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="no IPv6 here")
@pytest.mark.parametrize("host", ["", "0.0.0.0", "::"])
def test_bind_to_a_wildcard_address_serves_ipv4_and_ipv6(host: str) -> None:
    with bind_tcp(host, 0) as bound:
        bound.listen()
        port = bound.getsockname()[1]
        for address in ("127.0.0.1", "::1"):
            with socket.create_connection((address, port), timeout=5) as client:
                accepted, peername = bound.accept()
                accepted.close()
                assert host_of(peername) == client.getsockname()[0] == address


def test_bind_to_a_wildcard_address_works_without_ipv6(monkeypatch: pytest.MonkeyPatch) -> None:
    real = socket.socket

    def make(family: int, kind: int) -> socket.socket:
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        return real(family, kind)

    monkeypatch.setattr(socket, "socket", make)
    with bind_tcp("::", 0) as bound:
        assert bound.family == socket.AF_INET


def test_describe_explains_a_connection_closed_during_the_handshake() -> None:
    error = describe(ConnectionResetError(), "dial tcp 127.0.0.1:1")
    assert str(error) == "dial tcp 127.0.0.1:1: connection reset by peer"


def test_describe_keeps_the_text_of_a_failed_name_resolution() -> None:
    """The resolver has error numbers of its own."""
    error = describe(socket.gaierror(-2, "Name or service not known"), "listen tcp nowhere:1")
    assert str(error) == "listen tcp nowhere:1: Name or service not known"


def test_address_text_puts_ipv6_in_brackets() -> None:
    assert (address_text("::1", 1), address_text("h", 2)) == ("[::1]:1", "h:2")
