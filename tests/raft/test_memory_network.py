"""The connections between servers in one process."""

import asyncio

import pytest

from raft.testing import Cluster, virtual_time
from raft.testing.network import Host, MemoryNetwork
from tests.raft.runtime.applications import Counter


class Recorder(asyncio.Protocol):
    def __init__(self) -> None:
        self.received = b""
        self.has_ended = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.received += data

    def eof_received(self) -> None:
        self.has_ended = True


@pytest.mark.parametrize(("fault", "servers"), [("partition", [[1], [2]]), ("cut", [(1, 2)])])
@virtual_time
async def test_data_sent_before_a_close_arrives_after_the_network_heals(
    fault: str, servers: object
) -> None:
    network, far = MemoryNetwork(1), Recorder()
    port = Host(network, 2).bind("two", 2380)
    await Host(network, 2).serve(port, lambda: far, tls=None, handshake_seconds=1)
    near = await Host(network, 1).connect(Recorder, "two", 2380, tls=None)
    getattr(network, fault)(servers)
    near.transport.write(b"last words")
    near.transport.close()
    await asyncio.sleep(10)
    assert far.received == b""
    getattr(network, fault)([])
    await asyncio.sleep(1)
    assert (far.received, far.has_ended) == (b"last words", True)


@virtual_time
async def test_healing_a_cluster_repairs_its_cut_links() -> None:
    async with Cluster(Counter, 0) as cluster:
        cluster.network.cut([(1, 2)])
        cluster.heal()
        assert not cluster.network.is_blocked(1, 2)
