"""A request finds a member that works, but no write is executed twice."""

import asyncio
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from typing import Any

import pytest
import pytest_asyncio

from pyetcd.client import AsyncClient, Refused, Unavailable, v2
from pyetcd.client.endpoints import Endpoints, Ranked
from pyetcd.client.exchange import BlockingTransport, complete
from pyetcd.client.http import Connection
from pyetcd.client.request import EndpointRequest
from pyetcd.client.transport import CONTINUE_SECONDS
from tests.pyetcd.client.v2.fake_member import FakeMember, event

HEADER = {"header": {"revision": "7"}}
NO_LEADER = {"code": 14, "message": "etcdserver: no leader"}
DISK_FULL = {"code": 8, "message": "etcdserver: no space left on the disk of member 1"}


def skip_wait_for_sign_of_life(monkeypatch: pytest.MonkeyPatch, url: str) -> None:
    """Let that wait time out at once for one server. The others keep their usual time."""
    request = Connection.request

    def hurried(connection: Connection[Any], *arguments: Any) -> Any:
        seconds = connection.stream.remaining()
        if url == f"http://{connection._host}" and seconds and seconds <= CONTINUE_SECONDS:
            connection.stream.remaining = lambda: 0.001
        return request(connection, *arguments)

    monkeypatch.setattr(Connection, "request", hurried)


@pytest.fixture
def hanging(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The URL of a stopped process: the kernel accepts its connections, but nobody reads."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        skip_wait_for_sign_of_life(monkeypatch, url)
        yield url


@pytest_asyncio.fixture
async def member() -> AsyncIterator[FakeMember]:
    async with FakeMember() as member:
        yield member


@pytest.mark.slow
@pytest.mark.asyncio
async def test_put_fails_over_from_a_hung_member(hanging: str, member: FakeMember) -> None:
    async with AsyncClient(Ranked([hanging, member.url])) as client:
        for _ in range(2):
            member.tell(HEADER)
            assert await client.put("a", "1") == 7
            assert client._endpoints._pinned == 1


@pytest.mark.asyncio
@pytest.mark.parametrize(
    "write", [lambda client: client.set("/a", "1"), lambda client: client.delete("/a")]
)
async def test_v2_write_fails_over_from_a_hung_member(
    hanging: str, member: FakeMember, write: Callable[[v2.Client], Awaitable[Any]]
) -> None:
    member.always("GET", "/version")
    async with v2.Client(Ranked([hanging, member.url])) as client:
        member.tell(event())
        assert (await write(client)).node.key == "/a"


def test_pyetcdctl_write_fails_over_from_a_hung_member(hanging: str) -> None:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None: ...

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = Thread(target=server.handle_request)
        thread.start()
        transport = BlockingTransport(lambda: None, connect_seconds=1, total_seconds=5)  # type: ignore[arg-type, return-value]
        urls = Ranked([hanging, f"http://127.0.0.1:{server.server_port}"])
        endpoints = Endpoints(urls, transport=transport)
        answer = complete(endpoints.send(EndpointRequest("POST", "/v3/kv/put", b"body")))
        complete(endpoints.close())
        thread.join()
    assert answer.body == b"body"


@pytest.mark.asyncio
async def test_write_waits_for_a_leader_only_if_no_member_has_one(member: FakeMember) -> None:
    async with FakeMember() as other, AsyncClient(Ranked([member.url, other.url])) as client:
        member.tell(NO_LEADER, status=503)
        other.tell(HEADER)
        await client.put("a", "1")
        other.tell(NO_LEADER, status=503)
        member.tell(NO_LEADER, status=503)
        other.tell(HEADER)
        await client.put("a", "2")
        asked = [*member.asked, *other.asked]
        assert ["Grpc-Metadata-hasleader" in request.headers for request in asked] == [
            *(True, True),
            *(True, True, False),
        ]


@pytest.mark.asyncio
async def test_read_uses_expect_continue_again_after_a_member_has_failed(
    member: FakeMember,
) -> None:
    async with FakeMember() as other, AsyncClient(Ranked([member.url, other.url])) as client:
        for _ in range(2):
            member.tell(HEADER)
            await client.get("a")
        for failing, working in ((member, other), (other, member)):
            failing.fail("close")
            working.tell(HEADER)
            await client.get("a")
        assert ["Expect" in request.headers for request in member.asked] == [
            True,
            False,
            False,
            True,
        ]


@pytest.mark.asyncio
async def test_reason_is_raised_if_all_members_refuse(member: FakeMember) -> None:
    async with FakeMember() as other, AsyncClient(Ranked([member.url, other.url])) as client:
        for each in (member, other, member):
            each.tell(DISK_FULL, status=429)
        with pytest.raises(Refused, match="no space left on the disk of member 1"):
            await client.put("a", "1")


@pytest.mark.asyncio
async def test_write_reaches_a_server_that_ignores_expect_continue(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """HTTP/1.0 has no such question, and some proxies drop it."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            if await reader.readexactly(4) == b"POST":
                await reader.readuntil(b"}")
            writer.write(b'HTTP/1.0 200 OK\r\n\r\n{"header":{"revision":"7"}}')
        except asyncio.IncompleteReadError:
            pass
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        skip_wait_for_sign_of_life(monkeypatch, url)
        async with AsyncClient(Ranked([url, "http://127.0.0.1:1"])) as client:
            assert await client.put("a", "1") == 7


@pytest.mark.asyncio
async def test_write_that_a_member_has_started_is_not_retried(member: FakeMember) -> None:
    async with FakeMember() as other, AsyncClient(Ranked([member.url, other.url])) as client:
        member.tell({"code": 14, "message": "etcdserver: request timed out"}, status=503)
        with pytest.raises(Unavailable, match="the write may have been applied"):
            await client.put("a", "1")
        assert other.asked == []
        other.tell(HEADER)
        await client.put("a", "2")
