"""How the clients resolve a name, and reach a host although some of its addresses do not work."""

import asyncio
import socket
import threading

import pytest

from pyetcd.client.async_stream import Resolver
from pyetcd.client.dialing import connect_tcp
from pyetcd.client.transport import Address
from tests.raft.transport.dead_address import dead_address


@pytest.mark.slow
def test_dead_and_refusing_addresses_are_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    with (
        dead_address("127.0.0.1") as dead,
        socket.socket() as refusing,
        socket.create_server(("127.0.0.1", 0)) as working,
    ):
        refusing.bind(("127.0.0.1", 0))
        addresses = [("127.0.0.1", dead), refusing.getsockname(), working.getsockname()]
        found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", address) for address in addresses]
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


@pytest.mark.asyncio
async def test_burst_shares_one_lookup_that_outlives_a_cancelled_caller(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    names: list[bytes] = []
    may_respond = threading.Event()

    def getaddrinfo(name: bytes, *_: object, **__: object) -> list[int]:
        names.append(name)
        may_respond.wait(60)
        return [len(names)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    resolver, address = Resolver(), Address("member.test", 1, False, "")
    first, *others = (asyncio.create_task(resolver.resolve(address)) for _ in range(50))
    await asyncio.sleep(0)
    first.cancel()
    may_respond.set()
    assert await asyncio.gather(*others) == [[1]] * 49
    # Nothing is cached, because a member that restarts may get another address.
    assert await resolver.resolve(address) == [2]
