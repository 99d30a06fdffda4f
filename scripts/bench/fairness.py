"""Measures how long small requests wait while a member answers a large one.

Prints a row for each kind of large request: how long it took, and the longest wait of a client that
reads and writes one key meanwhile. `--etcd PATH` measures a real etcd, too.
"""

import argparse
import base64
import http.client
import json
import multiprocessing
import os
import socket
import ssl
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import grpc

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.auth import Permission, Type
from pyetcd.protocol.messages.election import LeaderRequest
from pyetcd.protocol.messages.maintenance import SnapshotRequest
from pyetcd.protocol.messages.rpc import (
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    SortOrder,
    SortTarget,
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
)
from pyetcd.protocol.messages.services import SERVICES
from pyetcd.testing.certificates import certificates
from scripts.bench.options import etcd_program, is_chosen, parse, positive, require_rows
from scripts.harness.processes import COMMAND, Cluster, Member, free_port

KEYS: Final = 100_000
VALUE: Final = b"v" * 100
# The operations of one transaction
OPERATIONS: Final = 128
WATCHES: Final = 10_000
CONNECTIONS: Final = 1_000
FIRST, END = b"k/", b"k0"
METHODS: Final = {method.name: (path.decode(), method) for path, method in SERVICES.items()}
LARGE: Final = b"v" * 1_000_000
# The time between two small requests, and that before the large one
PAUSE_SECONDS: Final = 0.001
QUIET_SECONDS: Final = 0.5


# --------------------------------------------------------------------------------- small requests


def small_requests(url: str, parent: Connection) -> None:
    """Read and write a key until the parent sends something; send it the times of all requests."""
    client = http.client.HTTPConnection(urlsplit(url).netloc, timeout=60)
    requests = [
        ("/v3/kv/put", json.dumps({"key": "c21hbGw=", "value": "dg=="})),
        ("/v3/kv/range", json.dumps({"key": "c21hbGw="})),
    ]
    times: list[tuple[float, float]] = []
    parent.send(None)
    while not parent.poll(PAUSE_SECONDS):
        for path, body in requests:
            began = time.monotonic()
            client.request("POST", path, body)
            client.getresponse().read()
            times.append((began, time.monotonic()))
    parent.send(times)


def measure(url: str, large: Callable[[], object]) -> tuple[float, float]:
    """Return the seconds of a large request, and the longest wait of the small ones meanwhile."""
    own, other = multiprocessing.Pipe()
    process = multiprocessing.get_context("spawn").Process(target=small_requests, args=(url, other))
    process.start()
    try:
        own.recv()
        time.sleep(QUIET_SECONDS)
        began = time.monotonic()
        large()
        ended = time.monotonic()
        time.sleep(QUIET_SECONDS)
        own.send(None)
        times = own.recv()
    finally:
        process.join(5)
        process.kill()
    # What follows the answer can hold up others, too.
    waits = [end - begin for begin, end in times if end > began and begin < ended + QUIET_SECONDS]
    return ended - began, max(waits)


# --------------------------------------------------------------------------------- large requests


class Target:
    """The member that receives the large requests."""

    def __init__(self, member: Member, secure_port: int) -> None:
        self.member = member
        self.secure_port = secure_port
        self.address = urlsplit(member.client_url).netloc
        options = [("grpc.max_receive_message_length", -1), ("grpc.max_send_message_length", -1)]
        # Otherwise, all channels to one address share a connection.
        options.append(("grpc.use_local_subchannel_pool", 1))
        self.channel = grpc.insecure_channel(self.address, options)

    def start(self, name: str, *values: Any, **fields: Any) -> Any:
        """Begin a call whose request has these fields; return its future."""
        return self.method("unary_unary", name).future(METHODS[name][1].request(*values, **fields))

    def method(self, kind: str, name: str) -> Any:
        """Return a function that calls a method. Its kind is one of those of `grpc.Channel`."""
        return getattr(self.channel, kind)(METHODS[name][0], request_serializer=Message.encode)

    def call(self, name: str, *values: Any, **fields: Any) -> bytes:
        """Return the encoded response."""
        answer: bytes = self.start(name, *values, **fields).result()
        return answer

    def call_all(self, name: str, requests: Iterable[Sequence[Any]]) -> None:
        """Send requests with these fields at once, and wait for the responses."""
        for call in [self.start(name, *values) for values in requests]:
            call.result()

    def connect(self, closing: ExitStack, count: int) -> list[socket.socket]:
        """Open connections without a request."""
        host, port = self.address.split(":")
        address = (host, int(port))
        return [closing.enter_context(socket.create_connection(address)) for _ in range(count)]

    def send_all(self, closing: ExitStack, count: int, request: str) -> Callable[[], object]:
        """Return a function that sends an HTTP/1.0 request on many connections at once."""
        clients = self.connect(closing, count)

        def send() -> None:
            for client in clients:
                client.sendall(request.encode())
            _read_to_the_end(clients)

        return send

    def http(self, method: str, path: str, body: str | None = None) -> None:
        """Send an HTTP request, and read the answer."""
        client = http.client.HTTPConnection(self.address, timeout=120)
        form = {"Content-Type": "application/x-www-form-urlencoded"} if "v2" in path else {}
        client.request(method, path, body, form)
        response = client.getresponse()
        text = response.read()
        client.close()
        if response.status == http.client.NOT_FOUND:
            raise Missing
        assert response.status < 300, f"{method} {path}: {response.status} {text[:200]!r}"

    def fill(self, *, value: bytes = VALUE, count: int = KEYS, lease: int = 0) -> None:
        """Replace all keys."""
        self.call("KV.DeleteRange", FIRST, END)
        size = OPERATIONS if len(value) < 1000 else 1
        puts = [
            RequestOp(request_put=PutRequest(b"k/%06d" % number, value, lease))
            for number in range(count)
        ]
        for at in range(0, len(puts), 16 * size):
            page = range(at, min(at + 16 * size, len(puts)), size)
            calls = [self.start("KV.Txn", success=puts[first : first + size]) for first in page]
            for call in calls:
                call.result()


class Missing(Exception):
    """The server does not have the API of a request."""


# Prepares the member, and returns the large request.
Prepare = Callable[[Target, ExitStack], Callable[[], object]]
KINDS: Final[dict[str, Prepare]] = {}


def kind(name: str) -> Callable[[Prepare], Prepare]:
    """Add a function to KINDS."""

    def add(prepare: Prepare) -> Prepare:
        KINDS[name] = prepare
        return prepare

    return add


def text(data: bytes) -> str:
    """Return bytes as they are in JSON."""
    return base64.b64encode(data).decode()


ALL: Final = {"key": text(FIRST), "range_end": text(END)}


@kind("none")
def _none(target: Target, closing: ExitStack) -> Callable[[], object]:
    return lambda: time.sleep(1)


def _call(
    name: str,
    method: str,
    *values: Any,
    fill: tuple[bytes, int] = (VALUE, KEYS),
    lease: int = 0,
    watches: Sequence[Mapping[str, Any]] = (),
    **fields: Any,
) -> None:
    """Add a request with these fields, for which the keys have a value and perhaps a lease."""

    @kind(name)
    def prepare(target: Target, closing: ExitStack) -> Callable[[], object]:
        if lease:
            target.call("Lease.LeaseGrant", 600, lease)
        target.fill(value=fill[0], count=fill[1], lease=lease)
        if watches:
            closing.enter_context(_watches(target, watches))
        return lambda: target.call(method, *values, **fields)


def _post(name: str, path: str, body: str) -> None:
    """Add a request to the JSON gateway."""
    kind(name)(lambda target, closing: lambda: target.http("POST", path, body))


_call("Range of 100,000 keys", "KV.Range", FIRST, END)
_call(
    "Range of 100,000 keys, sorted by value",
    *("KV.Range", FIRST, END),
    sort_order=SortOrder.DESCEND,
    sort_target=SortTarget.VALUE,
)
_call("Range of 100,000 keys that changed lately", "KV.Range", FIRST, END, min_mod_revision=1)
_call("Range of 100,000 keys, only counted", "KV.Range", FIRST, END, count_only=True)
_call("Range of 100 values of 1 MB", "KV.Range", FIRST, END, fill=(LARGE, 100))


@kind("Range of 100,000 keys at an old revision, sorted by revision, JSON")
def _old_range(target: Target, closing: ExitStack) -> Callable[[], object]:
    target.fill()
    revision = _revision(target)
    target.fill()
    body = {**ALL, "revision": revision, "sort_order": "DESCEND", "sort_target": "MOD"}
    return lambda: target.http("POST", "/v3/kv/range", json.dumps(body))


def _revision(target: Target) -> int:
    header = RangeResponse.decode(target.call("KV.Range", b"x")).header
    assert header is not None
    return header.revision


@kind("Range of 100 values of 1 MB, JSON")
def _json_values(target: Target, closing: ExitStack) -> Callable[[], object]:
    target.fill(value=LARGE, count=100)
    return lambda: target.http("POST", "/v3/kv/range", json.dumps(ALL))


@kind("Range of 100 keys with names of 1 MB")
def _names(target: Target, closing: ExitStack) -> Callable[[], object]:
    target.call("KV.DeleteRange", FIRST, END)
    for number in range(100):
        target.call("KV.Put", FIRST + b"%03d" % number + b"n" * 1_000_000)
    return lambda: target.call("KV.Range", FIRST, END)


def _read_to_the_end(clients: Iterable[socket.socket]) -> None:
    for client in clients:
        while client.recv(1 << 20):
            pass


def _http_1_0(path: str, body: str) -> str:
    return f"POST {path} HTTP/1.0\r\nHost: h\r\nContent-Length: {len(body)}\r\n\r\n{body}"


@kind("100 values of 1 MB, read at once by 100 JSON clients")
def _many_values(target: Target, closing: ExitStack) -> Callable[[], object]:
    target.fill(value=LARGE, count=1)
    request = _http_1_0("/v3/kv/range", json.dumps({"key": text(b"k/000000")}))
    return target.send_all(closing, 100, request)


@kind("500 lists of 200 keys at once")
def _lists(target: Target, closing: ExitStack) -> Callable[[], object]:
    target.fill()
    requests = [(b"k/%06d" % (200 * page), END, 200) for page in range(500)]
    return lambda: target.call_all("KV.Range", requests)


def _txn(name: str, *operations: RequestOp, **options: Any) -> None:
    _call(name, "KV.Txn", success=[*operations], **options)


_txn(
    "Txn that deletes 100 values of 1 MB, with prev_kv",
    *(
        RequestOp(request_delete_range=DeleteRangeRequest(b"k/%06d" % number, prev_kv=True))
        for number in range(100)
    ),
    fill=(LARGE, 100),
)
_txn("Txn that reads 100,000 keys", RequestOp(request_range=RangeRequest(FIRST, END)))
_txn(
    "Txn that compares 100,000 keys",
    RequestOp(request_put=PutRequest(b"x")),
    compare=[Compare(target=CompareTarget.VALUE, key=FIRST, range_end=END, value=VALUE)],
)
_call("DeleteRange of 100,000 keys", "KV.DeleteRange", FIRST, END)
_call("DeleteRange of 100,000 keys with prev_kv", "KV.DeleteRange", FIRST, END, prev_kv=True)
_call("Question for the oldest of 100,000 candidates", "Election.Leader", b"k")
_call("HashKV of 100,000 keys", "Maintenance.HashKV")


@contextmanager
def _watches(target: Target, requests: Sequence[Mapping[str, Any]]) -> Iterator[None]:
    """Begin watches in one request of the JSON gateway."""
    client = http.client.HTTPConnection(target.address, timeout=120)
    body = "".join(json.dumps({"create_request": request}) for request in requests)
    client.request("POST", "/v3/watch", body)
    # If the answer says that the connection is going to close, the client forgets it.
    connection = client.sock
    response = client.getresponse()
    for _ in requests:
        response.readline()
    # Its answers are read by a process of their own, so that they need no time here.
    reader = os.fork()
    if not reader:
        while response.read1(1 << 20):
            pass
        os._exit(0)
    try:
        yield
    finally:
        os.kill(reader, 9)
        os.waitpid(reader, 0)
        # The reader had a copy of the socket, so closing it is not enough.
        connection.shutdown(socket.SHUT_RDWR)
        client.close()


_call(
    "DeleteRange of 100,000 keys that a JSON client watches",
    *("KV.DeleteRange", FIRST, END),
    watches=[ALL],
)


@kind("DeleteRange of 100,000 keys after the end of 10,000 watches")
def _delete_later(target: Target, closing: ExitStack) -> Callable[[], object]:
    target.fill()
    with _watches(target, [ALL] * WATCHES):
        pass
    return lambda: target.call("KV.DeleteRange", FIRST, END)


@kind("100 deletions of 1,000 keys at once")
def _deletions(target: Target, closing: ExitStack) -> Callable[[], object]:
    target.fill()
    starts = [b"k/%06d" % (1000 * number) for number in range(101)]
    requests = [*pairwise(starts)]
    return lambda: target.call_all("KV.DeleteRange", requests)


_call(
    "Put of 1 MB that a JSON watch receives with prev_kv",
    *("KV.Put", b"k/000000", LARGE),
    fill=(LARGE, 1),
    watches=[{**ALL, "prev_kv": True}],
)
_call("Put that 10,000 JSON watches receive", "KV.Put", FIRST, VALUE, watches=[ALL] * WATCHES)
_txn(
    "Txn of 128 puts beside 10,000 watches of ranges",
    *(RequestOp(request_put=PutRequest(b"k/%06d" % number, VALUE)) for number in range(OPERATIONS)),
    watches=[
        {"key": text(b"k/%06d" % number), "range_end": text(b"k/%06d" % (number + 5))}
        for number in range(20_000, 20_000 + WATCHES)
    ],
)


@kind("10,000 watches in one JSON request")
def _many_watches(target: Target, closing: ExitStack) -> Callable[[], object]:
    return lambda: closing.enter_context(_watches(target, [ALL] * WATCHES))


@kind("1,000 requests for the progress of 10,000 watches")
def _progress(target: Target, closing: ExitStack) -> Callable[[], object]:
    creations = [WatchRequest(create_request=WatchCreateRequest(FIRST, END))] * WATCHES
    questions = [WatchRequest(progress_request=WatchProgressRequest())] * 1000

    def ask() -> None:
        call = target.method("stream_stream", "Watch.Watch")
        responses = call(iter([*creations, *questions]))
        for _ in range(len(creations) + len(questions)):
            next(responses)
        responses.cancel()

    return ask


@kind("2,000 clients that wait for a lock")
def _locks(target: Target, closing: ExitStack) -> Callable[[], object]:
    leases = range(1, 2001)
    target.call_all("Lease.LeaseGrant", [(600, lease) for lease in leases])
    closing.callback(_revoke_all, target, leases)

    def lock() -> None:
        is_owned = threading.Event()
        calls = [target.start("Lock.Lock", b"lock", lease) for lease in leases]
        for call in calls:
            call.add_done_callback(lambda _: is_owned.set())
        is_owned.wait()
        for call in calls:
            call.cancel()

    return lock


@kind("Election that 3,000 clients observe")
def _observers(target: Target, closing: ExitStack) -> Callable[[], object]:
    target.call("KV.Put", b"election/1", b"one")
    observe = target.method("unary_stream", "Election.Observe")
    observers = [observe(LeaderRequest(b"election")) for _ in range(3000)]
    for observer in observers:
        closing.callback(observer.cancel)
        next(observer)

    def change() -> None:
        target.call("KV.Put", b"election/1", b"two")
        for observer in observers:
            next(observer)

    return change


@kind("Role that gets 3,000 permissions")
def _permissions(target: Target, closing: ExitStack) -> Callable[[], object]:
    target.call("Auth.RoleAdd", "large")
    closing.callback(target.call, "Auth.RoleDelete", "large")
    permissions = [Permission(Type.READ, b"k/%06d" % number) for number in range(3000)]
    requests = [("large", permission) for permission in permissions]
    return lambda: target.call_all("Auth.RoleGrantPermission", requests)


@kind("Watch of 100,000 past changes")
def _past(target: Target, closing: ExitStack) -> Callable[[], object]:
    revision = _revision(target)
    target.fill()

    def watch() -> None:
        call = target.method("stream_stream", "Watch.Watch")
        create = WatchCreateRequest(FIRST, END, start_revision=revision + 1)
        size = 0
        responses = call(iter([WatchRequest(create_request=create)]))
        for response in responses:
            size += len(response)
            if size > KEYS * len(VALUE):
                break
        responses.cancel()

    return watch


@kind("10,000 keepalives in one JSON request")
def _keepalives(target: Target, closing: ExitStack) -> Callable[[], object]:
    target.call("Lease.LeaseGrant", 600, 5)
    closing.callback(target.call, "Lease.LeaseRevoke", 5)
    return lambda: target.http("POST", "/v3/lease/keepalive", '{"ID": "5"}' * 10_000)


_call("LeaseRevoke with 100,000 keys", "Lease.LeaseRevoke", 6, lease=6)
_call("LeaseTimeToLive with 100,000 keys", "Lease.LeaseTimeToLive", 7, True, lease=7)


def _revoke_all(target: Target, leases: Iterable[int]) -> None:
    target.call_all("Lease.LeaseRevoke", zip(leases, strict=True))


@kind("LeaseLeases with 20,000 leases")
def _leases(target: Target, closing: ExitStack) -> Callable[[], object]:
    for at in range(0, 20_000, 1000):
        ids = range(1000 + at, 2000 + at)
        target.call_all("Lease.LeaseGrant", [(60, lease_id) for lease_id in ids])
        closing.callback(_revoke_all, target, ids)
    return lambda: target.call("Lease.LeaseLeases")


_PUTS: Final = [{"request_put": {"key": text(b"k/%d" % number)}} for number in range(4000)]
_NESTED: Final = json.dumps(
    {"success": [{"request_txn": {"success": _PUTS[at : at + 64]}} for at in range(0, 4000, 64)]}
)
_post("Txn with 4,000 nested puts, JSON", "/v3/kv/txn", _NESTED)


@kind("50 transactions with 4,000 nested puts at once, JSON")
def _many_nested(target: Target, closing: ExitStack) -> Callable[[], object]:
    return target.send_all(closing, 50, _http_1_0("/v3/kv/txn", _NESTED))


_post(
    "30,000 unknown fields, JSON",
    "/v3/kv/range",
    json.dumps({"key": text(b"x"), **{f"f{number}": 1 for number in range(30_000)}}),
)
_post(
    "30,000 numbers with 80 digits, JSON",
    "/v3/kv/range",
    json.dumps({"key": text(b"x"), "x": ["N"] * 30_000}).replace('"N"', "0." + "7" * 78),
)
_post(
    "Put of 1.5 MB, JSON",
    "/v3/kv/put",
    json.dumps({"key": text(b"x"), "value": text(b"v" * 1_500_000)}),
)


@kind("Put of 1 MB in chunks of 16 bytes, JSON")
def _chunked_put(target: Target, closing: ExitStack) -> Callable[[], object]:
    # Blanks at the end fill the last chunk.
    body = json.dumps({"key": text(b"x"), "value": text(b"v" * 750_000)}).encode() + b" " * 16
    chunks = [b"10\r\n%b\r\n" % body[at : at + 16] for at in range(0, len(body) - 15, 16)]
    head = b"POST /v3/kv/put HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n"
    return _ask(target, closing, b"".join([head, *chunks, b"0\r\n\r\n"]))


def _ask(target: Target, closing: ExitStack, request: bytes) -> Callable[[], object]:
    """Return a function that sends a request, and requires its success."""
    [client] = target.connect(closing, 1)

    def ask() -> None:
        client.sendall(request)
        assert client.recv(100).startswith(b"HTTP/1.1 200")

    return ask


@kind("10,000 puts at once")
def _puts(target: Target, closing: ExitStack) -> Callable[[], object]:
    requests = [(b"k/%d" % number, VALUE) for number in range(10_000)]
    return lambda: target.call_all("KV.Put", requests)


@kind("Compaction of 100,000 changes")
def _compaction(target: Target, closing: ExitStack) -> Callable[[], object]:
    target.fill()
    target.fill()
    revision = _revision(target)
    return lambda: target.call("KV.Compact", revision, physical=True)


@kind("Snapshot of 100,000 keys")
def _snapshot(target: Target, closing: ExitStack) -> Callable[[], object]:
    target.fill()
    save = target.method("unary_stream", "Maintenance.Snapshot")
    return lambda: [None for _ in save(SnapshotRequest())]


@kind("1,000 TLS connections at once")
def _connections(target: Target, closing: ExitStack) -> Callable[[], object]:
    context = certificates().context()

    def connect() -> None:
        clients = []
        for _ in range(CONNECTIONS):
            client = closing.enter_context(socket.socket())
            client.connect(("127.0.0.1", target.secure_port))
            into, out = ssl.MemoryBIO(), ssl.MemoryBIO()
            session = context.wrap_bio(into, out, server_hostname="localhost")
            _shake(session)
            client.sendall(out.read())
            clients.append((client, into, out, session))
        for client, into, out, session in clients:
            while not _shake(session):
                into.write(client.recv(1 << 16))
            client.sendall(out.read())

    return connect


def _shake(session: ssl.SSLObject) -> bool:
    """Return whether the handshake is complete."""
    try:
        session.do_handshake()
    except ssl.SSLWantReadError:
        return False
    return True


def _require_v2(target: Target) -> None:
    """Raise Missing if there is no v2 API. During a long request, the server would hang up."""
    target.http("PUT", "/v2/keys/small", "value=v")


@kind("GET of 100,000 keys, sorted, v2")
def _v2_get(target: Target, closing: ExitStack) -> Callable[[], object]:
    _fill_v2(target)
    return lambda: target.http("GET", "/v2/keys/k?recursive=true&sorted=true")


@kind("20 GETs of 100,000 keys at once, v2")
def _v2_gets(target: Target, closing: ExitStack) -> Callable[[], object]:
    _fill_v2(target)
    return target.send_all(closing, 20, "GET /v2/keys/k?sorted=true HTTP/1.0\r\nHost: h\r\n\r\n")


@kind("DELETE of 100,000 keys, v2")
def _v2_delete(target: Target, closing: ExitStack) -> Callable[[], object]:
    _fill_v2(target)
    return lambda: target.http("DELETE", "/v2/keys/k?recursive=true")


@kind("PUT of 10 MB with escapes, v2")
def _v2_put(target: Target, closing: ExitStack) -> Callable[[], object]:
    _require_v2(target)
    body = "value=" + "%C3%A9" * 1_700_000
    return lambda: target.http("PUT", "/v2/keys/large", body)


@kind("PUT of 1 MB that a stream receives as 6 MB, v2")
def _v2_stream(target: Target, closing: ExitStack) -> Callable[[], object]:
    _require_v2(target)
    [client] = target.connect(closing, 1)
    client.sendall(b"GET /v2/keys/large?wait=true&stream=true HTTP/1.1\r\nHost: h\r\n\r\n")
    client.recv(1 << 16)  # the head of the answer

    def put() -> None:
        target.http("PUT", "/v2/keys/large", "value=" + "<" * 1_000_000)
        size = 0
        while size < 6_000_000:
            size += len(client.recv(1 << 20))

    return put


@kind("PUT of 250 KB that 500 polls receive with the old value, v2")
def _v2_polls(target: Target, closing: ExitStack) -> Callable[[], object]:
    _require_v2(target)
    body = "value=" + "v" * 250_000
    target.http("PUT", "/v2/keys/polled", body)
    clients = target.connect(closing, 500)
    for client in clients:
        client.sendall(b"GET /v2/keys/polled?wait=true HTTP/1.0\r\nHost: h\r\n\r\n")
        client.recv(1 << 16)  # the head of the answer

    def put() -> None:
        target.http("PUT", "/v2/keys/polled", body)
        _read_to_the_end(clients)

    return put


@kind("1,000 headers that each name 18 options of the connection")
def _headers(target: Target, closing: ExitStack) -> Callable[[], object]:
    words = [f"{number:x}" for number in range(17_000)]
    lines = [f"Connection: {','.join(words[at : at + 18])}" for at in range(0, len(words), 18)]
    head = "\r\n".join(["GET /health HTTP/1.1", "Host: h", *lines, "", ""])
    return _ask(target, closing, head.encode())


def _fill_v2(target: Target) -> None:
    """Put all keys, over many connections because each one has only one write in flight."""
    _require_v2(target)
    with ExitStack() as closing:
        clients = target.connect(closing, CONNECTIONS // 2)
        for at in range(0, KEYS, len(clients)):
            for number, client in enumerate(clients, at):
                client.sendall(
                    b"PUT /v2/keys/k/%06d HTTP/1.1\r\nHost: h\r\nContent-Length: 7\r\n"
                    b"Content-Type: application/x-www-form-urlencoded\r\n\r\nvalue=v" % number
                )
            for client in clients:
                answer = b""
                # The end of the body
                while not answer.endswith(b"}}\n"):
                    answer += client.recv(1 << 16)


# ------------------------------------------------------------------------------------- the table


def run(command: list[str], names: list[str], size: int) -> Iterator[tuple[float, float] | None]:
    """Yield the seconds of each large request, and the longest wait beside it."""
    with tempfile.TemporaryDirectory() as directory, ExitStack() as closing:
        flags = certificates().flags
        cluster = Cluster(Path(directory), size=size, flags=flags, command=command)
        port = free_port()
        first = cluster.members[0]
        at = first.flags.index("-listen-client-urls") + 1
        first.flags[at] += f",https://127.0.0.1:{port}"
        closing.push(cluster.__exit__)
        cluster.start()
        target = Target(first, port)
        for name in names:
            with ExitStack() as row:
                try:
                    yield measure(cluster.members[-1].client_url, KINDS[name](target, row))
                except Missing:
                    yield None


def main() -> None:
    """Measure all kinds of large requests, and print the table."""
    parser = argparse.ArgumentParser(prog="python -m scripts.bench.fairness", description=__doc__)
    parser.add_argument(
        "--etcd", type=etcd_program, metavar="PATH", help="an etcd binary to compare with"
    )
    parser.add_argument("--members", type=positive, default=1, help="size of the cluster, 1 or 3")
    parser.add_argument("--only", default="", metavar="TEXT", help="measure rows with this text")
    options = parse(parser)
    require_rows("--only", options.only, [*KINDS])
    names = [candidate for candidate in KINDS if is_chosen(candidate, options.only)]
    commands = [COMMAND, *([[options.etcd]] if options.etcd else [])]
    print(f"{'milliseconds: request, longest wait':62} {'pyetcd':>14}", end="")
    print(f" {'etcd':>14}" if options.etcd else "")
    rows = zip(names, *(run(command, names, options.members) for command in commands), strict=True)
    for name, *results in rows:
        shown = [
            f"{'-':>14}" if found is None else f"{found[0] * 1000:7.0f} {found[1] * 1000:6.0f}"
            for found in results
        ]
        print(f"{name:62}", *shown, flush=True)


if __name__ == "__main__":
    main()
