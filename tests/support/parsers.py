"""Gives input to the parsers, for `fuzz.py`. An exception means that a parser is broken."""

import json
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from pyetcd.base.bbolt import CorruptDatabase, Database, DatabaseWriter
from pyetcd.base.scheduler import Scheduler, finish
from pyetcd.client.grpc.protocol import Call, GrpcConnection
from pyetcd.http import FormError, Request, read_form
from pyetcd.http.json_body import BadBody, read_value
from pyetcd.protocol.framing import frames
from pyetcd.protocol.messages import DecodeError, Message
from pyetcd.protocol.messages.rpc import Compare, PutRequest, RangeRequest, RequestOp, TxnRequest
from pyetcd.protocol.messages.services import SERVICES
from pyetcd.server.commands import BadCommand, check_command, decode, encode
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.commands import GrantLease
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.transport.grpc import GrpcServer
from raft import RaftError
from raft.codec import Batch, decode_envelopes, encode_batch, encode_envelopes
from raft.errors import LogLost
from raft.messages import Append, Envelope, InstallSnapshot, Vote
from raft.storage.memory import MemoryFiles
from raft.storage.recovery import recover
from raft.storage.segment import Head, encode_head, encode_record
from raft.storage.wal import Wal
from raft.types import NO_ENTRY, NO_HARD_STATE, NORMAL, Entry, HardState
from tests.raft.runtime.driver_world import World
from tests.support.http import Wire, request
from tests.support.http2 import OneConnection, head

# Divides the input into chunks or records, for which the target computes the right checksums.
SEPARATOR: Final = b"\xff/\xff"
LOG: Final = Path("0000000000000001-0000000000000001.wal")
ENTRIES: Final = [Entry(index, 1, NORMAL, b"x" * index, index) for index in range(1, 4)]
REQUESTS: Final = sorted(
    {method.request for method in SERVICES.values()}, key=lambda kind: kind.__name__
)


class Target(NamedTuple):
    """A parser. `run` raises an exception if an input breaks it."""

    run: Callable[[bytes], object]
    examples: list[bytes]


def http1(data: bytes) -> None:
    """Send requests with forms and JSON, and parse the responses strictly."""

    methods: list[str] = []

    def handle(got: Request) -> None:
        methods.append(got.method.decode())
        for read in (read_form, lambda received: read_value(received.body)):
            try:
                read(got)
            except FormError, BadBody:
                pass
        got.respond(200, b"", got.path)

    wire = Wire(handle).send(data[:50], data[50:])
    assert not wire.crashes, wire.crashes
    wire.responses(*methods)


def grpc_client(data: bytes) -> None:
    """Respond to a call, a stream and an upload that waits for credit."""
    connection = GrpcConnection()
    calls = [Call((), b""), Call((), b"", is_open=True), Call((), bytes(70_000))]
    for call in calls:
        connection.start(call)
    with suppress(frames.Http2Error):
        for piece in (
            frames.frame(frames.SETTINGS, 0, frames.CONNECTION, b""),
            data[:20],
            data[20:],
        ):
            connection.receive(piece)
    connection.lose("closed")
    assert all(call.is_over for call in calls)


class Echo:
    """Answers each message of a stream of requests."""

    def __init__(self, call: Any, response: type[Message]) -> None:
        self._call = call
        self._response = response

    def on_message(self, _: Message) -> None:
        self._call.send(self._response())

    def on_end(self) -> None:
        self._call.end()

    def on_cancel(self) -> None: ...


def grpc(data: bytes) -> None:
    """Send frames of HTTP/2 to a server with all methods of the v3 API."""
    methods: dict[str, Any] = {
        method.name: (lambda call, rpc=method: Echo(call, rpc.response))
        if method.client_streams
        else (lambda _, call, rpc=method: call.answer(rpc.response()))
        for method in SERVICES.values()
    }
    client = OneConnection(GrpcServer(methods, Scheduler(lambda _, step: step(), float)).open)
    client.receive(frames.PREFACE + data[:40])
    client.receive(data[40:])
    client.frames()
    assert not client.crashes, client.crashes


def protobuf(data: bytes) -> None:
    """Decode a request; its binary and its JSON form have the same content."""
    kind = REQUESTS[data[0] % len(REQUESTS)] if data else RangeRequest
    try:
        message = kind.decode(data[1:])
        encoded = message.encode()
        assert kind.decode(encoded).encode() == encoded, message
        # JSON has no enums beyond 32 bits.
        assert kind.from_json(json.loads(message.to_json())).encode() == encoded, message
    except DecodeError:
        pass


def peer(data: bytes) -> None:
    """Send messages of another member to a follower."""
    try:
        envelopes = decode_envelopes(data)
    except RaftError:
        return
    world = World(1, 2, 3, entries=ENTRIES[1:])
    world.follow()
    for envelope in envelopes:
        if isinstance(envelope.message, InstallSnapshot):
            world.disk.install_snapshot(envelope.message.meta, [b"state"])
    try:
        world.driver.step(envelopes)
    except LogLost:
        return  # The leader claims that the follower has acknowledged more entries.
    world.pump()
    while world.disk.complete():
        world.pump()


def command(data: bytes) -> None:
    """Check a proposal of another member."""
    try:
        request = decode(data)
        for state in (V2State(), V3State()):
            if type(request.command) in state.commands:
                check_command(request.command)
                state.execute(request.command, now=1)
    except BadCommand:
        pass


def log(data: bytes) -> None:
    """Open a log whose records have the right checksums; the last part has none."""
    *records, rest = data.split(SEPARATOR)
    content = encode_head(Head(1, 1 << 16, 0, NO_ENTRY, NO_HARD_STATE, b"", salt=1))
    for number, payload in enumerate(records):
        content += encode_record(1, number, payload or b"\0")
    files = MemoryFiles()
    descriptor = files.create(LOG)
    files.allocate(descriptor, 1 << 16)
    files.write(descriptor, content + rest, 0)
    files.close(descriptor)
    try:
        _, image, metadata = Wal.open(files, Path(), 0)
        recover(image, None, metadata)
    except RaftError:
        pass


def snapshot(data: bytes) -> None:
    """Restore the keys and users of both APIs, and capture them again."""
    for state in (V2State(), V3State()):
        try:
            install = finish(state.restore_in_steps(iter(data.split(SEPARATOR))))
        except ValueError:
            continue
        install()
        state.store.check()
        list(state.capture())


def bbolt(data: bytes) -> None:
    """Read a database file of etcd."""
    try:
        for _ in Database(lambda at, size: data[at : at + size], len(data)).rows(b"key"):
            pass
    except CorruptDatabase:
        pass


def _database() -> bytes:
    writer = DatabaseWriter({b"key": lambda: [(b"%03d" % n, b"v" * 100) for n in range(100)]})
    for _ in writer.measure():
        pass
    return b"".join(writer.chunks())


def _snapshots() -> list[bytes]:
    v2, v3 = V2State(), V3State()
    v2.store.create("/a/b", "c", 1)
    v3.store.grant_lease(7, 10, 0)
    v3.store.put(PutRequest(b"a", b"b", lease=7))
    return [SEPARATOR.join(state.capture()) for state in (v2, v3)]


PUT: Final = TxnRequest([Compare(key=b"a")], [RequestOp(request_put=PutRequest(b"a", b"b"))])
MESSAGES: Final = (Append(3, 1, 2, ENTRIES), Vote(3, 1, transfer=False))
TARGETS: Final = {
    "http1": Target(
        http1,
        [
            request("PUT", "/v2/keys/a?b=%20c", b"value=1", ["Expect: 100-continue"]),
            request("POST", "/", b'{"a":["b\\u0020"]}') + request(),
            request(headers=["Transfer-Encoding: chunked"]) + b"1;a=b\r\nx\r\n0\r\n\r\n",
        ],
    ),
    "grpc": Target(
        grpc,
        [
            head(1, b"\x83\x86\x04\x0c/etcdserverpb.KV/Txn", end=False)
            + frames.frame(frames.DATA, frames.END_STREAM, frames.number(1), bytes(5)),
        ],
    ),
    "grpc_client": Target(
        grpc_client,
        [
            frames.header_frames(0, frames.number(1), b"\x88\x5f\x10application/grpc")
            + frames.frame(frames.DATA, 0, frames.number(1), bytes(5))
            + frames.header_frames(frames.END_STREAM, frames.number(1), b"\0\x0bgrpc-status\x010"),
            frames.frame(frames.WINDOW_UPDATE, 0, frames.CONNECTION, frames.number(9))
            + frames.frame(frames.GOAWAY, 0, frames.CONNECTION, frames.number(1) + bytes(4)),
        ],
    ),
    "protobuf": Target(protobuf, [bytes([REQUESTS.index(TxnRequest)]) + PUT.encode()]),
    "peer": Target(
        peer,
        [
            *(encode_envelopes([Envelope(2, 1, 1, message)]) for message in MESSAGES),
            # A heartbeat with a commit index that the follower has not acknowledged
            bytes.fromhex("0291951078010204"),
        ],
    ),
    "command": Target(command, [encode(1, example) for example in (PUT, GrantLease(2, 3))]),
    "log": Target(
        log, [encode_batch(Batch(None, ENTRIES, HardState(1, 2, 3))) + SEPARATOR + bytes(9)]
    ),
    "snapshot": Target(snapshot, _snapshots()),
    "bbolt": Target(bbolt, [_database()]),
}
