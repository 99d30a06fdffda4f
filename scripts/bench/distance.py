"""Measures the latency of three members that are far apart, with a client next to each."""

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from statistics import median
from threading import Thread
from typing import Final
from urllib.parse import urlsplit

from scripts.bench import v3
from scripts.bench.load import Refused, run, run_part
from scripts.bench.members import address, find_leader, new_cluster
from scripts.bench.table import Figure, Sizes, Workload
from scripts.bench.workloads import Values, check, some_keys, write_once
from scripts.harness.processes import Cluster, free_port

ROUND_TRIP_SECONDS: Final = 0.020


async def copy_late(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Deliver each piece of a stream, and its end, half a round trip later."""
    later = partial(asyncio.get_running_loop().call_later, ROUND_TRIP_SECONDS / 2)
    with suppress(OSError):
        while data := await reader.read(1 << 16):
            later(lambda piece=data: writer.is_closing() or writer.write(piece))
    later(writer.close)


async def forward(port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        responses, requests = await asyncio.open_connection("127.0.0.1", port)
    except OSError:
        writer.close()
    else:
        await asyncio.gather(copy_late(reader, requests), copy_late(responses, writer))


@contextmanager
def far_apart(cluster: Cluster) -> Iterator[None]:
    """Put a delaying proxy at each member's peer URL. The members must not have started."""
    with asyncio.Runner() as runner, ExitStack() as proxies:
        for member in cluster.members:
            port = free_port()
            member.flags += ["-listen-peer-urls", f"http://127.0.0.1:{port}"]
            advertised = urlsplit(member.peer_url).port
            starting = asyncio.start_server(partial(forward, port), "127.0.0.1", advertised)
            proxies.callback(runner.run(starting).close)
        loop = runner.get_loop()
        thread = Thread(target=loop.run_forever)
        thread.start()
        try:
            yield
        finally:
            for member in cluster.members:
                member.close()
            # Let the connections end, before the loop does.
            loop.call_soon_threadsafe(loop.call_later, 5 * ROUND_TRIP_SECONDS, loop.stop)
            thread.join()


def measure(command: list[str], sizes: Sizes) -> Iterator[Figure]:
    """Yield the median latency of one client's requests."""
    with new_cluster(command, 3) as cluster, far_apart(cluster):
        cluster.start()
        leader = find_leader(cluster)
        follower = next(member for member in cluster.members if member is not leader)
        keys, values = some_keys(8), Values()
        write_once(v3.API, address(leader), keys, values)
        for create in (v3.get(), v3.put()):
            for member in (leader, follower):
                client = create(address(member), keys, values)
                run_part([client], 0)
                client.latencies.clear()
                run([client], sizes.seconds)
                yield Figure(1e3 * median(client.latencies), " ms")
        if find_leader(cluster) is not leader:
            raise Refused("the leader has changed")
        check(v3.API, cluster, values)


WORKLOAD: Final = Workload(
    tuple(
        f"{ROUND_TRIP_SECONDS * 1e3:.0f} ms apart: {request} through {member}"
        for request in ("linearizable Range", "Put")
        for member in ("the leader", "a follower")
    ),
    measure,
)
