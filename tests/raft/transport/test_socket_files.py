"""The file of a Unix socket disappears when its server stops, but no sooner."""

import asyncio
import os
import socket
from pathlib import Path
from unittest.mock import Mock

import pytest

from raft.transport.addresses import bind_unix, close_ports
from raft.transport.network import Tcp
from tests.support.event_loops import server_loop


@pytest.fixture
def path(tmp_path, monkeypatch) -> Path:
    monkeypatch.chdir(tmp_path)  # The absolute path may be too long for a socket.
    return tmp_path / "socket"


@pytest.mark.parametrize("create_loop", [None, server_loop], ids=["asyncio", "uvloop"])
def test_file_is_removed_when_the_server_closes(path, monkeypatch, create_loop):
    async def serve() -> None:
        bound = Tcp().bind("./socket", 0)
        monkeypatch.chdir(path.parent.parent)
        server = await Tcp().serve(bound, asyncio.Protocol, tls=None, handshake_seconds=1)
        bound.dup().close()
        assert path.exists()
        await close_ports([server])
        assert not path.exists()

    with asyncio.Runner(loop_factory=create_loop) as runner:
        runner.run(serve())


def test_file_of_a_successor_or_of_the_parent_process_is_kept(path, monkeypatch):
    with bind_unix("./socket"):
        successor = bind_unix("./socket")
    with monkeypatch.context() as child:
        child.setattr(os, "getpid", lambda: 0)
        successor.close()
    assert path.exists()


@pytest.mark.asyncio
@pytest.mark.parametrize("iterations", range(3))
async def test_closing_abandons_no_accepted_connection(path, iterations):
    factory = Mock(return_value=Mock(asyncio.Protocol))
    made = factory.return_value.connection_made
    made.side_effect = lambda transport: transport.abort()
    server = await Tcp().serve(bind_unix("./socket"), factory, tls=None, handshake_seconds=1)
    with socket.socket(socket.AF_UNIX) as client:
        client.connect("./socket")
        for _ in range(iterations):
            await asyncio.sleep(0)
        await close_ports([server])
        for _ in range(5):
            await asyncio.sleep(0)
    assert made.call_count == factory.call_count
