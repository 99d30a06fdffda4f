"""Measures a member under the kinds of requests that a Kubernetes API server sends.

Clients use mutual TLS, write values of 2 to 8 kB with compare-and-put while three watches receive
each change with `prev_kv`, and list the keys in pages.
"""

import random
import ssl
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, repeat
from typing import Final

from pyetcd.client import tls_context
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.rpc import (
    Compare,
    CompareResult,
    CompareTarget,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
    TxnResponse,
    WatchCreateRequest,
)
from scripts.bench.client_libraries import Target
from scripts.bench.http2 import Calls, Watches, framed, headers
from scripts.bench.load import Address, Refused, run, run_part
from scripts.bench.members import address, cpu_seconds, secure_member
from scripts.bench.table import Figure, Sizes, Workload
from scripts.bench.v3 import RANGE, TXN, timed
from scripts.bench.workloads import SEED, rate
from scripts.harness.processes import Cluster

PREFIX: Final = b"/registry/pods/"
PREFIX_END: Final = b"/registry/pods0"
VALUE_BYTES: Final = (2_000, 8_000)
PAGE_KEYS: Final = 500
WATCHES: Final = 3
CONNECTIONS: Final = 4
STREAMS: Final = 8
# A gRPC message is preceded by a flag and its length.
MESSAGE_HEAD_BYTES: Final = 5

# The acknowledged state of each key. Only `value` and `mod_revision` are set.
Pods = dict[bytes, KeyValue]


class Writer(Calls):
    """Writes each of its keys once, on the condition that nobody else has changed it."""

    reads_data = True

    def __init__(
        self,
        at: Address,
        keys: Sequence[bytes],
        pods: Pods,
        streams: int,
        tls: ssl.SSLContext | None,
    ) -> None:
        rng = random.Random(f"{SEED} {keys[0]!r} {pods[keys[0]].mod_revision}")
        self._pods = pods
        self._puts = [PutRequest(key, rng.randbytes(rng.randint(*VALUE_BYTES))) for key in keys]
        # Encoded ahead, so that the client leaves the processors to the server.
        requests = [framed(self._txn(put)) for put in self._puts]
        super().__init__(at, timed(TXN), iter(requests), streams, tls=tls)

    def _txn(self, put: PutRequest) -> TxnRequest:
        revision = self._pods[put.key].mod_revision
        unchanged = Compare(CompareResult.EQUAL, CompareTarget.MOD, put.key, mod_revision=revision)
        return TxnRequest([unchanged], [RequestOp(request_put=put)])

    def on_data(self, stream: int, data: bytes) -> None:
        put = self._puts[stream // 2]
        response = TxnResponse.decode(data[MESSAGE_HEAD_BYTES:])
        if not response.succeeded or response.header is None:
            raise Refused(f"the comparison has failed for {put.key!r}")
        self._pods[put.key] = KeyValue(mod_revision=response.header.revision, value=put.value)


class Reader(Calls):
    """Sends one range request, and keeps the response."""

    reads_data = True

    def __init__(self, at: Address, request: RangeRequest, tls: ssl.SSLContext) -> None:
        super().__init__(at, headers(RANGE), iter([framed(request)]), tls=tls)
        self._data = bytearray()

    def on_data(self, stream: int, data: bytes) -> None:
        self._data += data

    def fetch(self) -> list[KeyValue]:
        """Return the keys of the response, and close the connection."""
        run([self])
        return RangeResponse.decode(bytes(self._data[MESSAGE_HEAD_BYTES:])).kvs


def http2_context(target: Target) -> ssl.SSLContext:
    """Return a client's TLS settings."""
    tls = tls_context(ca_file=target.ca_file, cert_file=target.cert_file, key_file=target.key_file)
    tls.set_alpn_protocols(["h2"])
    # Otherwise, the machine's settings choose the key exchange, whose cost varies tenfold.
    tls.set_ecdh_curve("prime256v1")
    return tls


def measure(command: list[str], sizes: Sizes) -> Iterator[Figure]:
    """Create the keys, update them, list them, and read one on each of many new connections."""
    keys = [PREFIX + b"default/web-%06d" % number for number in range(sizes.pods)]
    pods = {key: KeyValue() for key in keys}
    with secure_member(command) as (cluster, target):
        at, tls = address(cluster.members[0]), http2_context(target)
        run([Writer(at, keys, pods, STREAMS, tls)])
        yield update(cluster, tls, pods, CONNECTIONS, STREAMS)
        yield update(cluster, tls, pods, 1, 1)
        pages = [RangeRequest(key, PREFIX_END, PAGE_KEYS) for key in keys[::PAGE_KEYS]]
        check(pods, chain.from_iterable(Reader(at, page, tls).fetch() for page in pages))
        yield read(cluster, tls, pages * sizes.lists)
        keys_only = RangeRequest(PREFIX, PREFIX_END, keys_only=True)
        if [kv.key for kv in Reader(at, keys_only, tls).fetch()] != keys:
            raise Refused("the keys-only list is incomplete")
        yield read(cluster, tls, repeat(keys_only, 10 * sizes.lists))
        yield connect(cluster, tls, keys[: sizes.pods // 4])


def update(
    cluster: Cluster, tls: ssl.SSLContext, pods: Pods, connections: int, streams: int
) -> Figure:
    """Measure an update of every key, until the watches have received all events."""
    at, keys = address(cluster.members[0]), [*pods]
    request = WatchCreateRequest(PREFIX, PREFIX_END, prev_kv=True)
    watches = [Watches(at, request, 1, tls=tls) for _ in range(WATCHES)]
    run_part(watches)
    for watch in watches:
        # A watch counts keys, and each event has a current and a previous one.
        watch.expect(2 * len(keys))
    writers = [
        Writer(at, keys[number::connections], pods, streams, tls) for number in range(connections)
    ]
    return rate(cluster, writers, lambda: run([*watches, *writers]))


def check(pods: Pods, listed: Iterable[KeyValue]) -> None:
    """Raise Refused unless a list has the acknowledged value and revision of every key."""
    found = {kv.key: KeyValue(mod_revision=kv.mod_revision, value=kv.value) for kv in listed}
    if lost := [key for key, pod in pods.items() if found.get(key) != pod]:
        raise Refused(f"the member has lost {len(lost)} acknowledged writes: {lost[:3]}")


def read(cluster: Cluster, tls: ssl.SSLContext, requests: Iterable[RangeRequest]) -> Figure:
    """Measure range requests from one client."""
    client = Calls(address(cluster.members[0]), timed(RANGE), map(framed, requests), tls=tls)
    return rate(cluster, [client], lambda: run([client]))


def connect(cluster: Cluster, tls: ssl.SSLContext, keys: Sequence[bytes]) -> Figure:
    """Measure the CPU time of a connection that reads one key.

    The rate would mostly show how long the client needs for its side of the handshake.
    """
    at, before = address(cluster.members[0]), cpu_seconds(cluster)
    for key in keys:
        if not Reader(at, RangeRequest(key), tls).fetch():
            raise Refused(f"the member has lost {key!r}")
    return Figure(1e6 * (cpu_seconds(cluster) - before) / len(keys), " µs")


WORKLOAD: Final = Workload(
    (
        f"Kubernetes: update, {CONNECTIONS * STREAMS} writers",
        "Kubernetes: update, 1 writer",
        f"Kubernetes: page of {PAGE_KEYS} values",
        "Kubernetes: keys-only list of {pods:,} keys",
        "Kubernetes: CPU time of a new connection with a Get",
    ),
    measure,
)
