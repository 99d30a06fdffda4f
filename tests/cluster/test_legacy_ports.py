"""Starts with the default URLs, also while another program listens on one of their ports."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from pathlib import Path

import pytest

from scripts.harness.page import Network
from scripts.harness.processes import wait_for

pytestmark = pytest.mark.slow

PYETCD = ("-m", "pyetcd")
EMBEDDED = (
    "-c",
    """\
import asyncio
from pyetcd.embed import Server

async def main():
    async with Server() as server:
        await server.wait_closed()

asyncio.run(main())""",
)
OTHER_PROGRAM = """\
import signal, socket, sys
sockets = [socket.create_server(("127.0.0.1", int(port))) for port in sys.argv[1:]]
print("listening", flush=True)
signal.pause()"""


class Host:
    """A network of its own, where the default ports are free."""

    def __init__(self, network: Network, directory: Path) -> None:
        self._network = network
        self._directory = directory

    @contextmanager
    def running(self, *arguments: str, until: str = "") -> Iterator[subprocess.Popen[bytes]]:
        with (self._directory / "log").open("w") as log:
            process = subprocess.Popen(
                self._network.enter([sys.executable, *arguments]),
                cwd=self._directory,
                env={name: text for name, text in os.environ.items() if "ETCD_" not in name},
                stdout=log,
                stderr=log,
            )
        with process:
            try:
                wait_for(lambda: until in self.log() or process.poll() is not None, 60, until)
                assert until in self.log()
                yield process
            finally:
                process.kill()

    def occupying(self, *ports: int) -> AbstractContextManager[object]:
        return self.running("-c", OTHER_PROGRAM, *map(str, ports), until="listening")

    def log(self) -> str:
        return (self._directory / "log").read_text()

    def await_ports(self, process: subprocess.Popen[bytes], expected: set[int]) -> None:
        """Wait until the member list has exactly these ports."""

        def is_listed() -> bool:
            assert process.poll() is None, self.log()
            command = self._network.enter(["curl", "-sf", "http://127.0.0.1:2379/v2/members"])
            listed = json.loads(subprocess.run(command, capture_output=True).stdout or "{}")
            return expected == {
                int(url.rpartition(":")[2])
                for member in listed.get("members", ())
                for url in (*member["peerURLs"], *member["clientURLs"])
            }

        wait_for(is_listed, 60, f"the ports {expected} in the member list")


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    try:
        network = Network()
    except PermissionError as error:
        pytest.skip(f"may not make a network: {error}")
    with closing(network):
        yield Host(network, tmp_path)


@pytest.mark.parametrize("program", [PYETCD, EMBEDDED], ids=["command", "embedded"])
def test_busy_legacy_ports_are_not_advertised(host: Host, program: tuple[str, ...]) -> None:
    with host.occupying(4001, 7001), host.running(*program) as member:
        host.await_ports(member, {2379, 2380})
        assert "not listening on the legacy URL http://localhost:7001" in host.log()


def test_restart_withdraws_busy_ports_and_opens_them_once_they_are_free(host: Host) -> None:
    with host.running(*PYETCD) as member:
        host.await_ports(member, {2379, 2380, 4001, 7001})
    with host.occupying(4001, 7001), host.running(*PYETCD) as member:
        host.await_ports(member, {2379, 2380})
    with host.running(*PYETCD, until="listening for peers on http://localhost:7001") as member:
        host.await_ports(member, {2379, 2380, 4001})


def test_first_start_logs_details_only_at_debug_level(host: Host) -> None:
    details = ("no data-dir", "heartbeat =", "newRaft", "added member", "candidate", "of version")
    warning = "strongly discouraged"
    with host.running(*PYETCD, until="serving client traffic insecurely"):
        lines = host.log().splitlines()
    assert len(lines) <= 15
    assert [line for line in lines if any(text in line for text in (*details, warning))] == []
    for text in ("etcd Version", "data dir = default.etcd", "/ui/", "elected leader", "ready to"):
        assert text in host.log()
    with host.running(*PYETCD, "--name=other", "--log-level=debug", until=warning):
        assert [text for text in details if text not in host.log()] == []


@pytest.mark.parametrize(("other", "is_local"), [("127.0.0.2", True), ("0.0.0.0", False)])
def test_plaintext_is_called_harmless_unless_other_machines_can_connect(
    host: Host, other: str, is_local: bool
) -> None:
    listen = f"--listen-client-urls=http://localhost:2379,http://{other}:3379"
    advertise = "--advertise-client-urls=http://localhost:2379"
    with host.running(*PYETCD, listen, advertise, until="strongly discouraged"):
        assert ("only this machine can connect" in host.log()) == is_local


def test_proxy_skips_only_the_port_that_it_would_open(host: Host) -> None:
    started = "listening for client requests on http://localhost:2379"
    with host.occupying(4001, 7001), host.running(*PYETCD, "--proxy=on", until=started):
        assert "legacy URL http://localhost:4001" in host.log()
        assert "legacy URL http://localhost:7001" not in host.log()


@pytest.mark.parametrize(
    ("port", "flags"),
    [
        (2379, ""),
        (2380, ""),
        (7001, "--listen-peer-urls=http://localhost:2380,http://localhost:7001"),
        (7001, "--name=a --initial-cluster=a=http://localhost:2380,a=http://localhost:7001"),
        (4001, "--advertise-client-urls=http://127.0.0.1:4001"),
    ],
)
def test_standard_or_configured_port_must_be_free(host: Host, port: int, flags: str) -> None:
    refusal = f"localhost:{port}: bind: address already in use"
    with host.occupying(port), host.running(*PYETCD, *flags.split(), until=refusal) as member:
        assert member.wait(60) == 1
