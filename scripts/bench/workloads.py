"""Measurements that both APIs have."""

import random
import time
from collections.abc import Callable, Iterator, Sequence
from itertools import count
from typing import Final, NamedTuple

from scripts.bench.load import Address, Client, Refused, run, run_part
from scripts.bench.members import (
    address,
    cpu_seconds,
    disk_bytes,
    find_leader,
    memory_bytes,
    new_cluster,
    running_cluster,
)
from scripts.bench.table import Figure, Measure, Sizes
from scripts.harness.processes import Cluster, Member

SEED: Final = 1
VALUE_BYTES: Final = 256
PAUSE_SECONDS: Final = 0.002

_numbers: Final = count(1)

# The newest values of keys
Values = dict[bytes, bytes]
# Creates a client that uses some keys, and that notes what it writes.
Create = Callable[[Address, Sequence[bytes], Values], Client]


class Api(NamedTuple):
    """What the measurements need to know of an API."""

    # Creates a client that writes each key once. So many of them write at the same time.
    write: Create
    writers: int
    # Creates a client that reads the first key.
    read: Create
    # Returns all keys that a member has.
    contents: Callable[[Member], Values]


def some_keys(count: int) -> list[bytes]:
    """Return the names of keys, in an order that is the same in every run."""
    keys = [b"bench/%06d" % number for number in range(count)]
    random.Random(SEED).shuffle(keys)
    return keys


def new_values() -> Iterator[bytes]:
    """Yield values that no key has had, so that each lost write is noticed."""
    for number in _numbers:
        yield b"%0*d" % (VALUE_BYTES, number)


def write_once(api: Api, at: Address, keys: Sequence[bytes], values: Values) -> tuple[float, float]:
    """Write all keys; return the seconds that it took, and those of the longest request."""
    writers = min(api.writers, len(keys))
    clients = [api.write(at, keys[number::writers], values) for number in range(writers)]
    return run(clients), max(client.longest_seconds for client in clients)


def check(api: Api, cluster: Cluster, values: Values) -> None:
    """Raise Refused if a member lacks an acknowledged write."""
    for member in cluster.members:
        found = api.contents(member)
        lost = [key for key, value in values.items() if found.get(key) != value]
        if lost:
            raise Refused(f"{member.name} has lost {len(lost)} acknowledged writes: {lost[:3]}")


def rate(cluster: Cluster, clients: Sequence[Client], send: Callable[[], object]) -> Figure:
    """Return the answers that these clients receive per second, during a call of `send`."""
    before = sum(client.answers for client in clients)
    for client in clients:
        client.latencies.clear()
    started, cpu = time.perf_counter(), cpu_seconds(cluster)
    send()
    seconds, cpu = time.perf_counter() - started, cpu_seconds(cluster) - cpu
    count = sum(client.answers for client in clients) - before
    latencies = [latency for client in clients for latency in client.latencies]
    return Figure(count / seconds, "/s", cpu / count, percentiles(latencies))


def percentiles(latencies: Sequence[float]) -> tuple[float, ...]:
    """Return p50 and p99 by the nearest-rank method; nothing if there are no latencies."""
    ordered = sorted(latencies)
    return tuple(ordered[(len(ordered) * rank - 1) // 100] for rank in (50, 99) if ordered)


def throughput(
    api: Api,
    create: Create,
    connections: int,
    *,
    members: int = 1,
    uses_follower: bool = False,
    values_read: float = 0,
) -> Measure:
    """Return a measurement of the answers per second. Each has some values on average."""

    def measure(command: list[str], sizes: Sizes) -> Iterator[Figure]:
        with running_cluster(command, members) as cluster:
            leader = find_leader(cluster)
            others = [member for member in cluster.members if member is not leader]
            target = address(others[0] if uses_follower else leader)
            keys, values = some_keys(sizes.keys), Values()
            write_once(api, target, keys, values)
            clients = [
                create(target, keys[number::connections], values) for number in range(connections)
            ]
            # The first requests, so that the measurement begins with open connections
            run_part(clients, 0)
            yield rate(cluster, clients, lambda: run(clients, sizes.seconds))
            if find_leader(cluster) is not leader:
                raise Refused("the leader has changed")
            check(api, cluster, values)
            expected = values_read * VALUE_BYTES * sum(client.answers for client in clients)
            if sum(client.received_bytes for client in clients) < expected:
                raise Refused("the responses lack values")

    return measure


LOADING: Final = (
    "loading {loaded:,} keys",
    "slowest request during loading",
    "memory afterwards",
    "disk afterwards",
    "restart with {loaded:,} keys",
)


def loading(api: Api) -> Measure:
    """Return the measurement of the figures in `LOADING`."""

    def measure(command: list[str], sizes: Sizes) -> Iterator[Figure]:
        with running_cluster(command) as cluster:
            [member] = cluster.members
            keys, values = some_keys(sizes.loaded), Values()
            seconds, longest = write_once(api, address(member), keys, values)
            yield Figure(seconds, " s")
            yield Figure(longest * 1e3, " ms")
            yield Figure(memory_bytes(member) / 1e6, " MB")
            yield Figure(disk_bytes(member) / 1e6, " MB")
            member.terminate()
            yield Figure(seconds_until_answer(cluster, api.read, keys), " s")
            check(api, cluster, values)

    return measure


def starting(api: Api, members: int) -> Measure:
    """Return a measurement of the time from the start until the first write."""

    def measure(command: list[str], sizes: Sizes) -> Iterator[Figure]:
        with new_cluster(command, members) as cluster:
            yield Figure(seconds_until_answer(cluster, api.write, some_keys(1)), " s")

    return measure


def seconds_until_answer(cluster: Cluster, create: Create, keys: Sequence[bytes]) -> float:
    """Start all members; return the seconds until the first one answers a request."""
    started = time.perf_counter()
    for member in cluster.members:
        member.start()
    while all(member.running for member in cluster.members):
        try:
            run([create(address(cluster.members[0]), keys, Values())])
        except OSError, Refused:
            time.sleep(PAUSE_SECONDS)
        else:
            return time.perf_counter() - started
    raise Refused("a member has ended")
