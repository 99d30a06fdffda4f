"""Clients warn before a certificate expires, and name the remedy afterwards."""

import logging
import ssl
import subprocess
import sys
import threading
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import trustme

from pyetcd.base.certificates.expiry import validity_of
from pyetcd.base.certificates.pem import read_certificates
from pyetcd.client import Client, connections, expiry_warning, tls_context
from pyetcd.ctl.main import run
from pyetcd.testing import Server
from scripts.harness.processes import wait_for
from tests.pyetcd.base.certificates.helpers import install, read_certificate, shake_hands

pytestmark = pytest.mark.slow


class Files:
    """A CA, and the certificates of a server and a client, each in one file with its key."""

    def __init__(self, folder: Path) -> None:
        self._ca = trustme.CA()
        self.ca, self.server, self.client = (f"{folder}/{name}" for name in "abc")
        self._ca.cert_pem.write_to_path(self.ca)
        self.flags = [f"--cacert={self.ca}", f"--cert={self.client}", f"--key={self.client}"]
        for holder in ("server", "client"):
            self.issue(holder, 700)

    def issue(self, holder: str, days_left: float, lifetime: float = 730) -> None:
        end = datetime.now(UTC) + timedelta(days_left)
        pair = self._ca.issue_cert("127.0.0.1", not_before=end - timedelta(lifetime), not_after=end)
        install(getattr(self, holder), pair.private_key_and_cert_chain_pem.bytes())

    def context(self) -> ssl.SSLContext:
        return tls_context(ca_file=self.ca, cert_file=self.client, key_file=self.client)

    def serve(self, *flags: str) -> Server:
        own = f"--cert-file={self.server}", f"--key-file={self.server}"
        return Server(*own, f"--trusted-ca-file={self.ca}", *flags)


@pytest.fixture
def files(tmp_path, monkeypatch):
    monkeypatch.setattr(expiry_warning, "_warned", threading.Lock())
    return Files(tmp_path)


def warnings(caplog) -> list[str]:
    source = [expiry_warning.log.name, logging.WARNING]
    return [text for *origin, text in caplog.record_tuples if origin == source]


@pytest.mark.parametrize("holder", ["client", "server"])
@pytest.mark.parametrize("verifies", [True, False])
@pytest.mark.parametrize(
    ("lifetime", "early", "late"), [(730, 31, 29), (90, 10, 8), (1, 0.2, 0.05)]
)
def test_warning_comes_once_and_later_for_a_short_lifetime(
    files, caplog, holder, verifies, lifetime, early, late
):
    client, server = files.context(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    if not verifies:
        client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    for days_left in (early, late, late):
        files.issue(holder, days_left, lifetime)
        server.load_cert_chain(files.server)
        expiry_warning.warn_of_expiry(client, shake_hands(server, client)[0])
        assert len(warnings(caplog)) == (days_left == late and (verifies or holder == "client"))


def test_validity_is_read_in_both_time_formats_and_damage_raises_value_error(files):
    for days in (5, 15_000):
        files.issue("client", days, 2 * days)
        (encoded,), parsed = read_certificates(files.client), read_certificate(files.client)
        assert validity_of(encoded) == (parsed.not_valid_before_utc, parsed.not_valid_after_utc)
    for size in range(60):
        with pytest.raises(ValueError, match="not enough values"):
            validity_of(encoded[:size])


def test_client_and_command_warn_and_still_succeed(files, caplog):
    files.issue("server", 20.5)
    files.issue("client", 25.5)
    with files.serve() as server, Client(server.url, tls=files.context()) as client:
        client.put("a", "1")
        command = [sys.executable, "-m", "pyetcd.ctl", f"--endpoints={server.url}", *files.flags]
        ended = subprocess.run([*command, "get", "a"], capture_output=True, text=True, check=True)
    (warning,) = warnings(caplog)
    assert (ended.stdout, ended.stderr) == ("a\n1\n", f"{warning}\n")
    assert f"{files.client} expires in 25 days" in warning
    assert "127.0.0.1 expires in 20 days" in warning


def test_client_that_stays_connected_is_warned_too(files, caplog, monkeypatch):
    monkeypatch.setattr(connections, "_EXPIRY_CHECK_SECONDS", 0.01)
    with files.serve() as server, Client(server.url, tls=files.context()) as client:
        client.put("a", "1")
        assert not warnings(caplog)
        files.issue("client", 5)
        wait_for(lambda: warnings(caplog), 30, "the warning")


@pytest.mark.parametrize("holder", ["client", "server"])
@pytest.mark.parametrize("version", ["TLS1.2", "TLS1.3"])
def test_error_about_an_expired_certificate_names_the_remedy(files, capsys, holder, version):
    files.issue(holder, -1)
    with files.serve(f"--tls-max-version={version}") as server:
        for command in ("health", "get a", "ls"):
            assert run([f"--endpoints={server.url}", *files.flags, *command.split()]) != 0
            assert "`pyetcd init renew` and `pyetcd apply`" in capsys.readouterr().err, command


def test_connection_that_an_alert_has_broken_keeps_its_own_error(files, caplog):
    """OpenSSL then reports an unfinished handshake, as it does for this new connection."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    connection = context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_hostname="a")
    expiry_warning.warn_of_expiry(context, connection)
    assert caplog.messages == []
