"""The connections and computers of servers in one process."""

import asyncio
from functools import partial

import pytest

from raft.testing import Cluster
from raft.testing.computer import Computer
from raft.testing.network import Bottleneck, Host, MemoryNetwork
from tests.raft.server.applications import Counter
from tests.support.virtual_time import virtual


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
@virtual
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


@virtual
async def test_healing_a_cluster_repairs_its_cut_links() -> None:
    async with Cluster(Counter, 0) as cluster:
        cluster.network.cut([(1, 2)])
        cluster.heal()
        assert not cluster.network.is_blocked(1, 2)


@pytest.mark.parametrize("is_flushed", [False, True])
@virtual
async def test_bottleneck_delays_data_and_the_close_that_follows_it(is_flushed: bool) -> None:
    network, far, bottleneck = MemoryNetwork(1), Recorder(), Bottleneck(1000)
    network.bottlenecks = {(1, 2): bottleneck}
    port = Host(network, 2).bind("two", 2380)
    await Host(network, 2).serve(port, lambda: far, tls=None, handshake_seconds=1)
    near = await Host(network, 1).connect(Recorder, "two", 2380, tls=None)
    near.transport.write(bytes(2000))
    near.transport.close()
    if is_flushed:
        bottleneck.flush()
    await asyncio.sleep(1)
    assert far.has_ended == is_flushed
    await asyncio.sleep(2)
    assert (len(far.received), far.has_ended) == (2000, True)


@pytest.mark.parametrize("tears_write", [False, True])
@virtual
async def test_killed_process_at_most_attempts_the_write_in_flight(tears_write: bool) -> None:
    computer, events = Computer(MemoryNetwork(1), 1, seed=1), []
    worker = computer.start_process().start_worker(asyncio.get_running_loop(), "wal", events.append)
    for name in ("first", "second"):
        worker.submit(partial(events.append, name), partial(events.append, "done"))
    computer.kill(lose_power=False, tears_write=tears_write)
    await asyncio.sleep(1)
    assert events == (["first"] if tears_write else [])
