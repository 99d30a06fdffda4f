"""Tests of certificate names and rejection logging; `test_tls.py` tests them in handshakes."""

import ssl
from itertools import product
from types import SimpleNamespace

import pytest
from cryptography import x509

from pyetcd.base.certificates.checks import Chain, Checks, common_name_in, is_valid_for
from pyetcd.base.certificates.connections import REPEAT_SECONDS, CheckedContext, Connections
from pyetcd.base.certificates.parsing import common_name_of

CERTIFICATE = {
    "subjectAltName": (
        ("DNS", "a.example"),
        ("DNS", "*.Sub.example"),
        ("IP Address", "10.0.0.1"),
        ("IP Address", "2001:DB8:0:0:0:0:0:1"),
        ("email", "b.example"),
    )
}


def test_last_common_name_is_used() -> None:
    """Otherwise, all users of a directory would be the user `Users`."""
    fields = [("domainComponent", "com"), ("commonName", "Users"), ("commonName", "alice")]
    subject = tuple((pair,) for pair in fields)
    assert common_name_in({"subject": subject}) == "alice"
    assert common_name_in({"subject": (tuple(fields),)}) == "alice"
    assert common_name_in({"subject": subject[:1]}) == common_name_in({}) == ""


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("a.example", True),
        ("A.Example.", True),
        ("b.example", False),
        ("x.a.example", False),
        ("x.sub.example", True),
        ("y.x.sub.example", False),
        ("sub.example", False),
        ("10.0.0.1", True),
        ("::ffff:10.0.0.1", True),
        ("10.0.0.2", False),
        ("2001:db8::1", True),
        ("[2001:db8::1]", True),
        ("2001:db8::2", False),
    ],
)
def test_host_is_compared_with_alternative_names(host: str, expected: bool) -> None:
    assert is_valid_for(CERTIFICATE, host) is expected


def test_repeated_rejection_is_logged_once_per_interval(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    context = CheckedContext(ssl.PROTOCOL_TLS_SERVER, Connections(), "client")
    error = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, "bad certificate")
    clock = SimpleNamespace()
    monkeypatch.setattr("pyetcd.base.certificates.connections.time", clock)
    counts = []
    for now in (0, REPEAT_SECONDS - 1, REPEAT_SECONDS):
        clock.monotonic = lambda now=now: now
        context.log_refusal(error, "10.0.0.1:5")
        counts.append(len(caplog.records))
    assert counts == [1, 1, 2]


def test_flood_of_distinct_rejections_does_not_flood_the_log(
    caplog: pytest.LogCaptureFixture,
) -> None:
    context = CheckedContext(ssl.PROTOCOL_TLS_SERVER, Connections(), "client")
    error = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, "bad certificate")
    for host in range(200):
        context.log_refusal(error, f"10.0.0.{host}:5")
    assert 1 < len(caplog.records) < 100


def test_certificate_needs_any_allowed_name_and_any_allowed_host_and_no_weakness() -> None:
    lists = [frozenset(), frozenset("a"), frozenset("ab")]
    similar = [*"abcA", "", "ac", "ca", " a", "*"]
    for names, hosts, name, host, weakness in product(lists, lists, similar, "abc", ("", "weak")):
        certificate = {"subject": [[("commonName", name)]], "subjectAltName": [("DNS", host)]}
        is_allowed = name in (names or name) and host in (hosts or host) and not weakness
        refusal = Checks(names, hosts).refusal(certificate, Chain(frozenset(), (), weakness))
        assert (not refusal) == is_allowed


def test_common_name_of_a_file_is_the_one_that_a_member_would_see() -> None:
    names = [x509.NameAttribute(x509.NameOID.COMMON_NAME, name) for name in ("Users", "alice")]
    assert common_name_of(SimpleNamespace(subject=x509.Name(names))) == "alice"
