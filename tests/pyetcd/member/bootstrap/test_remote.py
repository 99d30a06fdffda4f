"""Tests of the requests to running members about their cluster."""

import asyncio
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import combinations
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer, unused_port

from pyetcd.base.certificates.clients import system_context
from pyetcd.member.bootstrap.remote import (
    MAX_ANSWER_BYTES,
    first_cluster,
    http_get,
    resolve_host,
    running_clusters,
    same_urls,
)
from pyetcd.server.cluster.membership import Member, Membership
from pyetcd.server.cluster.peer_pages import Answer, Unreachable
from tests.pyetcd.member.bootstrap.network import FakeNetwork

pytestmark = pytest.mark.asyncio

A, B = "http://1.0.0.1:1", "http://1.0.0.2:1"
RUNNING = Membership(
    0xFEED, {1: Member(1, "", (A,)), 2: Member(2, "b", (B,), ("http://1.0.0.2:2",))}
)


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (Answer(404, "1", b"[]"), "responded with status 404"),
        (Answer(200, "1", b"{}"), "expected a list of members, not {}"),
        (Answer(200, "", RUNNING.peer_members_json()), "the response does not describe a cluster"),
        (Answer(200, "0", RUNNING.peer_members_json()), "the response does not describe a cluster"),
        (
            Answer(200, "1" * 17, RUNNING.peer_members_json()),
            "the response does not describe a cluster",
        ),
        (Answer(200, "1", b"[]"), "the response does not describe a cluster"),
    ],
)
async def test_response_without_a_member_list_is_ignored(
    caplog: pytest.LogCaptureFixture, answer: Answer, reason: str
) -> None:
    """Another program may use the port."""
    fake = FakeNetwork({f"{A}/members": answer})
    assert await first_cluster([A], fake.network(), timeout_seconds=1) is None
    assert caplog.messages[0].startswith(f"could not get cluster response from {A}: {reason}")
    fake.serve(RUNNING, B)
    found = await first_cluster([A, B], fake.network(), timeout_seconds=1)
    assert found is not None
    assert found.cluster_id == 0xFEED


async def test_unresponsive_member_counts_as_unreachable(
    caplog: pytest.LogCaptureFixture,
) -> None:
    fake = FakeNetwork(silent={f"{A}/members"})
    assert await first_cluster([A], fake.network(), timeout_seconds=0) is None
    assert caplog.messages == [f"could not get cluster response from {A}: no response in 0 s"]
    assert not [
        cluster async for cluster in running_clusters([A], fake.network(), timeout_seconds=0)
    ]


async def test_invalid_peer_url_matches_no_other_url() -> None:
    """Otherwise no member could join until somebody removes that one."""
    network = FakeNetwork(hosts={"h": "1.0.0.1"}).network()
    assert not await same_urls(("http://a..b:1",), ("http://h:1",), network)


async def test_same_urls_compares_schemes_addresses_and_ports() -> None:
    network = FakeNetwork(hosts={"h": "1.0.0.1", "localhost": "127.0.0.1"}).network()
    assert await same_urls(
        ("http://1.0.0.1:1", "http://x:2"), ("http://h:1", "http://x:2"), network
    )
    assert not await same_urls(("http://1.0.0.1:1",), ("http://h:2",), network)
    assert not await same_urls(("https://h:1",), ("http://h:1",), network)
    assert await same_urls(("http://localhost:1",), ("http://127.0.0.1:1",), network)
    assert not await same_urls(("http://h:1",), ("http://h:1", "http://h:2"), network)


async def test_resolve_host_works_without_a_dns_server() -> None:
    assert await resolve_host("127.0.0.1") == "127.0.0.1"
    assert await resolve_host("localhost") == "127.0.0.1"
    assert await resolve_host("a" * 300) is None


async def test_trailing_dot_does_not_change_the_host(monkeypatch: pytest.MonkeyPatch) -> None:
    """/etc/hosts has names without that dot."""
    network = FakeNetwork().network()
    assert await same_urls(("http://h.example.:1",), ("http://h.example:1",), network)
    rows = [(socket.AF_INET, 0, 0, "", (ip, 0)) for ip in ("1.0.0.2", "1.0.0.1")]

    def find(host: str, *_: object, **options: object) -> list[Any]:
        if host != "h.example":
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        rows.reverse()  # as DNS servers do
        return rows

    monkeypatch.setattr(socket, "getaddrinfo", find)
    assert [await resolve_host(host) for host in ("h.example.", "h.example")] == ["1.0.0.1"] * 2


Serve = Callable[[web.Request], Awaitable[web.Response]]


async def answered(handler: Serve) -> Answer:
    """Send GET /members to a server with this handler."""
    app = web.Application()
    app.router.add_get("/members", handler)
    async with TestServer(app) as server:
        return await http_get(str(server.make_url("/members")), system_context)


async def test_http_get_returns_status_cluster_id_and_body() -> None:

    async def handler(_: web.Request) -> web.Response:
        return web.Response(body=b"[]", status=203, headers={"X-Etcd-Cluster-ID": "1f"})

    assert await answered(handler) == Answer(203, "1f", b"[]")


async def test_http_get_does_not_follow_redirects() -> None:

    async def handler(_: web.Request) -> web.Response:
        raise web.HTTPFound("http://127.0.0.1:1/")

    assert (await answered(handler)).status == 302


async def test_http_get_of_a_large_body_fails() -> None:

    async def handler(_: web.Request) -> web.Response:
        return web.Response(body=bytes(MAX_ANSWER_BYTES + 1))

    with pytest.raises(Unreachable, match="more than"):
        await answered(handler)


@pytest.mark.parametrize(
    "host", ["a..b", ".a", "a" * 64, "\udc80", "\u0661", "a\0b", "[::1", "[::1%\u00fc]", "a b"]
)
async def test_http_get_of_an_invalid_host_fails(host: str) -> None:
    """The URLs come from the member lists of others."""
    with pytest.raises(Unreachable):
        await http_get(f"http://{host}:1/members", system_context)


async def test_http_get_of_a_closed_port_fails() -> None:
    with pytest.raises(Unreachable, match=r"127\.0\.0\.1"):
        await http_get(f"http://127.0.0.1:{unused_port()}/members", system_context)


async def told(said: bytes) -> Answer:
    """Send GET /members to a server that always writes the same bytes and closes."""
    ended = asyncio.Event()

    async def speak(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(said)
        writer.write_eof()
        with suppress(ConnectionError):
            await reader.read()
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()
        ended.set()

    async with await asyncio.start_server(speak, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        try:
            return await http_get(f"http://127.0.0.1:{port}/members", system_context)
        finally:
            await ended.wait()


@pytest.mark.parametrize("said", [b"", b"HTTP/1.1 200 OK\r\nContent-Le", b"+PONG\r\n"])
async def test_http_get_of_an_invalid_response_fails(said: bytes) -> None:
    with pytest.raises(Unreachable):
        await told(said)


async def test_lists_of_urls_are_the_same_only_if_all_their_addresses_are() -> None:
    """A member with the same URLs as this one is replaced."""
    addresses = {"a": "1.0.0.1", "1.0.0.1": "1.0.0.1", "b": "1.0.0.2", "c": None, "d": None}
    network = FakeNetwork(hosts=addresses).network()
    for pair in combinations([("a",), ("c",), *combinations(addresses, 2)], 2):
        first, second = (sorted(addresses[host] or host for host in hosts) for hosts in pair)
        urls = (tuple(f"http://{host}:1" for host in hosts) for hosts in pair)
        assert await same_urls(*urls, network) == (first == second), pair
