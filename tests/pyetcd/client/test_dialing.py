"""The blocking client reaches a host although some of its addresses do not work."""

import socket

import pytest

from pyetcd.client.dialing import connect_tcp
from tests.raft.transport.test_dialing import dead_address


@pytest.mark.slow
def test_dead_and_refusing_addresses_are_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    with (
        dead_address("127.0.0.1") as dead,
        socket.socket() as refusing,
        socket.create_server(("127.0.0.1", 0)) as working,
    ):
        refusing.bind(("127.0.0.1", 0))
        addresses = [("127.0.0.1", dead), refusing.getsockname(), working.getsockname()]
        found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", it) for it in addresses]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
        with connect_tcp(b"member.test", 1, 20) as opened:
            assert opened.getpeername() == working.getsockname()
            assert opened.gettimeout() == 20
        del found[2]
        with pytest.raises(TimeoutError):
            connect_tcp(b"member.test", 1, 0.3)
        del found[0]
        with pytest.raises(ConnectionRefusedError):
            connect_tcp(b"member.test", 1, None)
