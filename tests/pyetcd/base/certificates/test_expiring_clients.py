"""A member names each client certificate that is about to expire, once a day."""

import asyncio
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import pytest

from pyetcd.base.certificates import expiring_clients
from pyetcd.base.certificates.connections import Client
from pyetcd.base.certificates.expiring_clients import ExpiringClients
from pyetcd.base.certificates.files import TlsFiles
from pyetcd.base.certificates.tls import Certificates
from pyetcd.client.v2 import tls_context
from pyetcd.testing.certificates import Authority
from tests.pyetcd.base.certificates.helpers import handshake, server_of
from tests.support.virtual_time import virtual

NOW = datetime(2030, 1, 1, 12, tzinfo=UTC)


def certificate(age: float, left: float, serial: str = "0A", now: datetime = NOW) -> tuple:
    """Return a certificate that is `age` days old and expires in `left` days, and its dates."""
    start, end = now - timedelta(age), now + timedelta(left)
    subject = ((("commonName", "app\n"),),)
    return {"serialNumber": serial, "notAfter": str(end), "subject": subject}, (start, end)


@pytest.mark.parametrize(
    ("age", "left", "warns"), [(700, 31, False), (700, 29, True), (1, 0.5, False), (1, 0.05, True)]
)
def test_only_a_certificate_near_its_end_is_named(caplog, age, left, warns):
    ExpiringClients().check(*certificate(age, left), "10.0.0.7:1", NOW)
    assert ('the client certificate a of "app " expires in' in caplog.text) == warns
    assert ("10.0.0.7:1" in caplog.text) == warns


def test_warnings_are_limited_for_each_day(caplog, monkeypatch):
    monkeypatch.setattr(expiring_clients, "MAX_WARNINGS", 2)
    clients = ExpiringClients()
    for day in range(2):
        caplog.clear()
        for serial in "AABC":
            clients.check(*certificate(700, 5, serial), "", NOW + timedelta(day))
        assert [line.split()[3] for line in caplog.messages] == ["a", "b"]


def port(ca: Authority, prefix: str = "") -> Certificates:
    files = TlsFiles(
        *ca.issue("member"), trusted_ca_file=ca.path, client_cert_auth=True, prefix=prefix
    )
    return Certificates(files)


@pytest.mark.parametrize("prefix", ["", "peer-"])
def test_handshake_checks_the_certificates_of_clients_only(tmp_path, monkeypatch, prefix):
    monkeypatch.setattr(ExpiringClients, "check", check := Mock())
    ca = Authority(tmp_path)
    cert, key = ca.issue("app")
    client = tls_context(ca_file=ca.path, cert_file=cert, key_file=key)
    handshake(server_of(port(ca, prefix)), client)
    assert check.called == (not prefix)


@pytest.mark.parametrize(
    "report",
    [
        "pyetcd.base.certificates.connections.validity_of",
        "pyetcd.base.certificates.expiring_clients.ExpiringClients.check",
        "on_client",
    ],
)
def test_bug_in_a_report_is_logged_and_fails_no_connection(tmp_path, monkeypatch, caplog, report):
    ca = Authority(tmp_path)
    cert, key = ca.issue("app")
    certificates, bug = port(ca), Mock(side_effect=LookupError)
    if report == "on_client":
        certificates.connections.on_client = bug
    else:
        monkeypatch.setattr(report, bug)
    client = tls_context(ca_file=ca.path, cert_file=cert, key_file=key)
    assert handshake(server_of(certificates), client)
    assert "LookupError" in caplog.text


@virtual
async def test_open_connection_is_checked_every_day(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("pyetcd.base.certificates.tls.REMIND_SECONDS", 5)
    certificates = port(Authority(tmp_path))
    details, validity = certificate(700, 5.5, now=datetime.now(UTC))
    client = Client(details, Mock(), "10.0.0.7:1", validity)
    certificates.connections.clients = lambda: [client]
    certificates.start()
    await asyncio.sleep(10)
    certificates.stop()
    assert "expires in 5 days" in caplog.text
