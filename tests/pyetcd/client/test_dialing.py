"""How the clients resolve a name, and reach a host although some of its addresses do not work."""

import asyncio
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from pyetcd.client import AsyncClient, Unavailable, v2
from pyetcd.client.async_stream import Resolver
from pyetcd.client.dialing import connect_tcp
from pyetcd.client.transport import Address
from pyetcd.testing import Server
from tests.raft.transport.dead_address import dead_address
from tests.support.virtual_time import no_loose_errors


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


@pytest.mark.asyncio
async def test_lookup_that_fails_after_its_caller_has_left_logs_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    may_respond = threading.Event()

    def getaddrinfo(*_: object, **__: object) -> None:
        may_respond.wait(60)
        raise socket.gaierror

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    resolver, address = Resolver(), Address("member.test", 1, False, "")
    with no_loose_errors(asyncio.get_running_loop()):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(resolver.resolve(address), 0.001)
        may_respond.set()
        with pytest.raises(socket.gaierror):
            await resolver.resolve(address)


@pytest.mark.asyncio
async def test_clients_connect_to_a_host_name_while_the_thread_pool_is_busy(etcd: Server) -> None:
    loop, url = asyncio.get_running_loop(), f"http://localhost:{etcd.port}"
    loop.set_default_executor(ThreadPoolExecutor(1))
    may_finish = threading.Event()
    job = loop.run_in_executor(None, may_finish.wait)
    try:
        async with AsyncClient(url) as client, v2.Client(url) as v2_client:
            assert await client.lease_renew(await client.lease_grant(60)) == 60
            assert await v2_client.healthy(url)
    finally:
        may_finish.set()
        await job


@pytest.mark.asyncio
async def test_hung_lookups_delay_no_other_name(monkeypatch: pytest.MonkeyPatch) -> None:
    may_respond = threading.Event()

    def getaddrinfo(name: bytes, *_: object, **__: object) -> list[bytes]:
        if name != b"working.test":
            may_respond.wait(60)
            raise socket.gaierror
        return [name]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    resolver = Resolver()
    # More than the 32 threads that a default pool can have
    hung = asyncio.gather(
        *(resolver.resolve(Address(f"{number}.test", 1, False, "")) for number in range(33)),
        return_exceptions=True,
    )
    working = resolver.resolve(Address("working.test", 1, False, ""))
    try:
        assert await asyncio.wait_for(asyncio.create_task(working), 10) == [b"working.test"]
    finally:
        may_respond.set()
    assert {type(error) for error in await hung} == {socket.gaierror}


@pytest.mark.asyncio
async def test_request_fails_while_no_thread_can_start_and_works_afterwards(
    etcd: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    async with AsyncClient(f"http://localhost:{etcd.port}") as client:
        with monkeypatch.context() as patch:
            patch.setattr(threading.Thread, "start", refuse)
            with pytest.raises(Unavailable, match="can't start new thread"):
                await client.get("k")
        assert await client.get("k") is None
