"""Tests of the names in certificates; `test_tls.py` tests them in handshakes."""

import pytest

from pyetcd.certificates.checks import common_name_in, is_valid_for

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
        ("10.0.0.2", False),
        ("2001:db8::1", True),
        ("[2001:db8::1]", True),
    ],
)
def test_host_is_compared_with_alternative_names(host: str, expected: bool) -> None:
    assert is_valid_for(CERTIFICATE, host) is expected
