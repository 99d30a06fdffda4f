"""Endpoints from the SRV records of a name server."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any

import dns.asyncresolver
import dns.message
import dns.name
import dns.rcode
import dns.rrset
import pytest

from pyetcd.client.v2 import BadSetting, Client, discover

pytestmark = pytest.mark.asyncio

SSL = "_etcd-client-ssl._tcp.example.com."
PLAIN = "_etcd-client._tcp.example.com."


class NameServer(asyncio.DatagramProtocol):
    """Answers SRV questions from a table, and any other with NXDOMAIN."""

    def __init__(self, table: Mapping[str, Sequence[str]]) -> None:
        self._table = table
        self._transport: Any = None

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        question = dns.message.from_wire(data)
        answer = dns.message.make_response(question)
        name = question.question[0].name.to_text()
        if name in self._table:
            answer.answer.append(dns.rrset.from_text_list(name, 60, "IN", "SRV", self._table[name]))
        else:
            answer.set_rcode(dns.rcode.NXDOMAIN)
        self._transport.sendto(answer.to_wire(), addr)


@asynccontextmanager
async def resolver(
    table: Mapping[str, Sequence[str]],
) -> AsyncIterator[dns.asyncresolver.Resolver]:
    """A resolver that asks a name server with this table."""
    loop = asyncio.get_running_loop()
    transport, _ = await loop.create_datagram_endpoint(
        lambda: NameServer(table), local_addr=("127.0.0.1", 0)
    )
    asking = dns.asyncresolver.Resolver(configure=False)
    asking.nameservers = ["127.0.0.1"]
    asking.port = transport.get_extra_info("sockname")[1]
    try:
        yield asking
    finally:
        transport.close()


async def test_client_tries_secure_endpoints_and_low_priorities_first() -> None:
    table = {
        SSL: ["0 0 2379 s1.example.com."],
        PLAIN: ["10 0 3 last.example.com.", "5 1 2 a.example.com.", "5 1 2 b.example.com."],
    }
    seen = set()
    async with resolver(table) as asking:
        while len(seen) < 2:  # Both orders of the records with one priority
            async with Client(await discover("example.com", asking)) as client:
                first, *middle, last = client.endpoints
                assert (first, last) == ("https://s1.example.com:2379", "http://last.example.com:3")
                assert sorted(middle) == ["http://a.example.com:2", "http://b.example.com:2"]
                seen.add(tuple(middle))


async def test_discover_uses_the_system_search_domains() -> None:
    async with resolver({"_etcd-client._tcp.etcd.svc.local.": ["0 0 1 a.local."]}) as asking:
        asking.search = [dns.name.from_text("svc.local.")]
        assert await discover("etcd", asking) == ("http://a.local:1",)


async def test_discover_needs_only_one_service() -> None:
    async with resolver({PLAIN: ["0 0 1 a.example.com."]}) as asking:
        assert await discover("example.com", asking) == ("http://a.example.com:1",)


async def test_discover_of_unknown_domain_names_both_records() -> None:
    async with resolver({}) as asking:
        with pytest.raises(BadSetting) as caught:
            await discover("example.com", asking)
    assert "_etcd-client-ssl._tcp.example.com: no such host" in str(caught.value)
    assert "_etcd-client._tcp.example.com: no such host" in str(caught.value)
