"""The floor of a Put includes a durable write, and is never measured against a failed server."""

import socket

import pytest

from raft.storage.filesystem import DiskFiles
from scripts.bench.write_floor import REPLY, REQUEST, measure, serve


def test_request_is_acknowledged_only_after_its_durable_write(tmp_path, monkeypatch):
    def fail(*_):
        raise OSError("the disk is broken")

    monkeypatch.setattr(DiskFiles, "write_durably", fail)
    client, connection = socket.socketpair()
    with client:
        client.sendall(REQUEST)
        with connection, pytest.raises(OSError, match="the disk is broken"):
            serve(connection, tmp_path / "log", 1)
        assert client.recv(len(REPLY)) == b""


@pytest.mark.slow
@pytest.mark.extended
def test_every_request_reaches_the_file(tmp_path):
    assert measure(tmp_path / "log", 20) > 0
    assert (tmp_path / "log").read_bytes() == REQUEST * 21


@pytest.mark.slow
@pytest.mark.extended
def test_failed_server_is_an_error(tmp_path):
    with pytest.raises(ConnectionError):
        measure(tmp_path / "missing" / "log", 20)
