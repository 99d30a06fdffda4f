"""Endpoints that are the path of a unix socket."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from pyetcd.ctl.main import run
from pyetcd.ctl.settings import Settings
from pyetcd.testing import Server

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no unix sockets")


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    # The whole path would be too long on macOS.
    monkeypatch.chdir(tmp_path)
    # The port that etcd demands belongs to the name of the file.
    with Server("--listen-client-urls=unix://etcd.sock:0") as running:
        yield running


def test_commands_reach_a_socket(server: Server, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["--endpoints", server.url, "put", "a", "1"]) == 0
    assert run(["--endpoints", "unix:etcd.sock:0", "get", "a", "--print-value-only"]) == 0
    assert run(["--endpoints", server.url, "endpoint", "health"]) == 0
    assert run(["--endpoints", server.url, "snapshot", "save", "saved"]) == 0
    assert capsys.readouterr().out.startswith(f"OK\n1\n{server.url} is healthy")


@pytest.mark.parametrize(
    ("url", "code", "reason"),
    [
        ("unix://none", 1, "dial unix none: No such file or directory"),
        ("unix://", 128, "expected unix://PATH"),
        ("unixs://none", 128, "without TLS, as unix://PATH"),
    ],
)
def test_endpoint_without_a_socket_is_explained(
    url: str, code: int, reason: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["--endpoints", url, "get", "a"]) == code
    assert reason in capsys.readouterr().err


def test_python_client_watches_through_a_socket(server: Server) -> None:
    with server.client.watch("a") as watch:
        server.client.put("a", "1")
        assert next(watch).kv.value == b"1"


@pytest.mark.slow
def test_tls_and_user_flags_are_accepted_on_a_socket() -> None:
    settings = Settings(insecure_transport=False)
    assert settings.find_tls(["unix:etcd.sock"], "root") is None
    assert settings.find_tls(["unix:etcd.sock", "https://h:1"], "") is not None
