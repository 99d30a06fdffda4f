"""Endpoints with TLS, and with or without a scheme."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from pyetcd.ctl.main import run
from pyetcd.testing import Server
from pyetcd.testing.certificates import certificates

pytestmark = pytest.mark.slow


@pytest.fixture
def server() -> Iterator[Server]:
    with Server(tls=True) as running:
        yield running


def test_flags_select_the_scheme_of_endpoints_without_one(server: Server, tmp_path: Path) -> None:
    address = server.url.removeprefix("https://")
    command = ["--endpoints", address, "put", "a", "1"]
    assert run([*command, "--cacert", server.ca_file]) == 0
    assert run([*command, "--insecure-transport=false", "--insecure-skip-tls-verify"]) == 0
    assert run([*command, "--insecure-skip-tls-verify"]) == 1
    save = ["--endpoints", address, "snapshot", "save", str(tmp_path / "file")]
    assert run([*save, "--cacert", server.ca_file]) == 0


def test_missing_client_certificate_is_reported(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    trusted = f"--trusted-ca-file={certificates().ca_file}"
    with Server("--client-cert-auth", trusted, tls=True) as server:
        for command in (["get", "a"], ["snapshot", "save", str(tmp_path / "file")]):
            assert run(["--endpoints", server.url, "--cacert", server.ca_file, *command])
            assert "requires a client certificate; pass --cert" in capfd.readouterr().err


def test_mirror_needs_a_certificate_authority_for_its_destination(
    server: Server, capfd: pytest.CaptureFixture[str]
) -> None:
    address = server.url.removeprefix("https://")
    with Server() as source:
        command = ["--endpoints", source.url, "mirror", "--once", address]
        assert run([*command, "--dest-cacert", server.ca_file]) == 0
        assert run([*command, "--dest-secure-transport"])
        assert "specify the CA with --dest-cacert" in capfd.readouterr().err
