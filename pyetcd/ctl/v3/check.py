"""The `check perf` and `check datascale` commands, which write test keys and then delete them."""

import asyncio
import random
import re
import statistics
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import repeat
from typing import Final, TypeAlias

import click

from pyetcd.client.errors import ClientError
from pyetcd.client.v3.wire import header_of, put_request, range_of
from pyetcd.ctl.grammar import GoGroup, arguments, switch
from pyetcd.ctl.settings import Failed, Settings, pass_settings
from pyetcd.ctl.v3.connection import ClusterClient, Exit, describe, failure, find, run
from pyetcd.ctl.v3.output import quoted
from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.maintenance import DefragmentRequest

# The request timeout, which is long because deleting or compacting many keys is slow.
_TIMEOUT_SECONDS: Final = 60
# The fraction of a CPU core above which pyetcdctl itself is reported as the bottleneck
_BUSY: Final = 0.8
_MEMORY: Final = re.compile(rb"^process_resident_memory_bytes (\S+)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Load:
    """A workload: a key count for `check datascale`, and a rate and duration for `check perf`."""

    clients: int
    writes_per_second: int
    keys: int
    seconds: float = 60


LOADS: Final = {
    "s": Load(50, 150, 10_000),
    "m": Load(200, 1000, 100_000),
    "l": Load(500, 8000, 1_000_000),
    "xl": Load(1000, 15_000, 3_000_000),
}
_LONG_NAMES: Final = {"small": "s", "medium": "m", "large": "l", "xLarge": "xl"}


@dataclass(slots=True)
class Writes:
    total_seconds: float = 0
    # The CPU time that pyetcdctl itself used
    cpu_seconds: float = 0
    # The latency of each successful write
    seconds: list[float] = field(default_factory=list)
    errors: Counter[str] = field(default_factory=Counter)


# Runs a measurement, given the client, the first endpoint, the key prefix and the load. Returns the
# lines to print, the last of which says whether the check failed.
Measure: TypeAlias = Callable[[ClusterClient, str, str, Load], Awaitable[list[str]]]


@click.group("check", cls=GoGroup)
def check() -> None:
    """Measure the cluster's performance or memory usage."""


def _add_command(name: str, measure: Measure) -> None:
    @check.command(name, help=measure.__doc__)
    @click.option("--load", default="s", help="size of the test: s (default), m, l or xl")
    @click.option("--prefix", default=f"/etcdctl-check-{name}/", help="write keys with this prefix")
    @switch("--auto-compact", text="compact the history afterwards")
    @switch("--auto-defrag", text="defragment all endpoints afterwards")
    @arguments("")
    @pass_settings
    def command(
        settings: Settings,
        load: str,
        prefix: str,
        auto_compact: bool,
        auto_defrag: bool,
    ) -> None:
        chosen = LOADS.get(_LONG_NAMES.get(load, load))
        if chosen is None:
            hint = "expected s, m, l or xl"
            raise failure(f"unknown load option {load}", Exit.BAD_FEATURE, hint)
        run(_check(settings, find(settings), measure, chosen, prefix, auto_compact, auto_defrag))


async def _check(
    settings: Settings,
    access: tuple[Sequence[str], tuple[str, str]],
    measure: Measure,
    load: Load,
    prefix: str,
    compact: bool,
    defrag: bool,
) -> None:
    """Run a measurement, print its results and delete its keys."""
    settings, keys = replace(settings, command_timeout=_TIMEOUT_SECONDS), range_of(prefix, True)
    urls, user = access
    async with ClusterClient(settings, urls, user) as cluster:
        if (await cluster.call(rpc.RangeRequest(*keys, limit=1), rpc.RangeResponse)).kvs:
            remedy = f"Delete with 'pyetcdctl del --prefix {prefix}' first"
            raise failure(f"prefix {quoted(prefix)} has keys. {remedy}", Exit.INVALID_INPUT)
        try:
            lines = await measure(cluster, urls[0], prefix, load)
            click.echo("\n".join(lines))
        finally:
            deleted = await cluster.call(rpc.DeleteRangeRequest(*keys), rpc.DeleteRangeResponse)
        if compact:
            await cluster.execute(rpc.CompactionRequest(header_of(deleted).revision, physical=True))
    for url in urls if defrag else ():
        async with ClusterClient(settings, [url], user) as member:
            await member.execute(DefragmentRequest())
    if lines[-1].startswith("FAIL"):
        raise Failed(Exit.ERROR)


async def _perf(cluster: ClusterClient, _url: str, prefix: str, load: Load) -> list[str]:
    """Run a one-minute load test; exit with 1 if throughput or latency is inadequate."""
    click.echo(f"writing {load.writes_per_second} keys/s for {load.seconds:g} s", err=True)
    return results(await _write(cluster, prefix, load.clients, _delays(load), (256, 1024)), load)


async def _datascale(cluster: ClusterClient, url: str, prefix: str, load: Load) -> list[str]:
    """Write many 1 kB keys, and report the first endpoint's memory usage."""
    before = await _memory(cluster, url)
    click.echo(
        f"Start data scale check for work load [{load.keys} key-value pairs, "
        f"1024 bytes per key-value, {load.clients} concurrent clients]."
    )
    writes = await _write(cluster, prefix, load.clients, repeat(0, load.keys), (512, 512))
    used = (await _memory(cluster, url) - before) / 2**20
    return _errors(writes) or [f"PASS: Approximate system memory used : {used:.2f} MB."]


_add_command("perf", _perf)
_add_command("datascale", _datascale)


def results(writes: Writes, load: Load) -> list[str]:
    """Return the output lines of `check perf`. The last one is PASS or FAIL."""
    rate = len(writes.seconds) / writes.total_seconds
    slowest, deviation = max(writes.seconds, default=0), statistics.pstdev(writes.seconds or [0])
    is_fast, is_prompt = rate > 0.9 * load.writes_per_second, slowest <= 0.5
    is_steady = deviation <= 0.1
    lines = [
        *_errors(writes),
        f"{'PASS: Throughput is' if is_fast else 'FAIL: Throughput too low:'} {rate:.0f} writes/s",
        f"{'PASS: Slowest request took' if is_prompt else 'Slowest request took too long:'} "
        f"{slowest:f}s",
        f"{'PASS: Stddev is' if is_steady else 'Stddev too high:'} {deviation:f}s",
    ]
    if is_fast and is_prompt and is_steady and not writes.errors:
        return [*lines, "PASS"]
    if writes.cpu_seconds > _BUSY * writes.total_seconds:
        lines.append(
            "FAIL: pyetcdctl itself is too slow for this load; the cluster may be faster: "
            "measure it with etcdctl"
        )
    return [*lines, "FAIL"]


def _errors(writes: Writes) -> list[str]:
    lines = [f"FAIL: ERROR({text}) -> {count}" for text, count in writes.errors.items()]
    return ["FAIL: too many errors", *lines] if lines else []


def _delays(load: Load) -> Iterator[float]:
    """Yield the delay in seconds before each write, until the load's duration has elapsed."""
    begin = time.monotonic()
    for number in range(round(load.writes_per_second * load.seconds)):
        if (passed := time.monotonic() - begin) > load.seconds:
            return
        yield number / load.writes_per_second - passed


async def _write(
    cluster: ClusterClient,
    prefix: str,
    clients: int,
    delays: Iterable[float],
    sizes: tuple[int, int],
) -> Writes:
    """Write a key after each delay. `sizes` gives the key and value sizes in bytes."""
    writes, value, rest = Writes(), bytes(sizes[1]), iter(delays)
    begin, cpu = time.monotonic(), time.process_time()

    async def client() -> None:
        for delay in rest:
            await asyncio.sleep(delay)
            start = time.monotonic()
            key = prefix + random.randbytes(8).hex().ljust(sizes[0], "0")
            try:
                await cluster.gateway.call(put_request(key, value, None), rpc.PutResponse)
            except ClientError as error:
                writes.errors[describe(error)] += 1
            else:
                writes.seconds.append(time.monotonic() - start)

    async with asyncio.TaskGroup() as tasks:
        for _ in range(clients):
            tasks.create_task(client())
    writes.total_seconds = time.monotonic() - begin
    writes.cpu_seconds = time.process_time() - cpu
    return writes


async def _memory(cluster: ClusterClient, url: str) -> float:
    """Return a member's resident memory in bytes. Raises Failed."""
    found = _MEMORY.search(await cluster.metrics(url))
    if found is None:
        raise failure("the first endpoint has no process_resident_memory_bytes in /metrics")
    return float(found[1])
