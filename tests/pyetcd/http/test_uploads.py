"""Large requests take turns instead of overrunning the connection budget."""

import pytest

from pyetcd.base.scheduler import Scheduler
from pyetcd.http import Limits, chunk
from pyetcd.http.budget import DEFAULT_BUDGET_BYTES, LARGE_BYTES, STALLED_SECONDS, ConnectionBudget
from pyetcd.http.protocol import Connections
from pyetcd.http.streams import STREAM_WINDOW
from pyetcd.http.uploads import Upload, Uploads
from pyetcd.protocol.framing import frames as f
from pyetcd.protocol.messages.message import prefixed
from pyetcd.protocol.messages.rpc import PutRequest, PutResponse
from pyetcd.v3.transport.grpc import GrpcServer
from tests.pyetcd.http.handlers import Later
from tests.pyetcd.http.recorded import Client
from tests.pyetcd.v3.fake_services import Timers
from tests.support.http import Wire, request
from tests.support.http2 import REQUEST, OneConnection, field, head

BUDGET = 12 << 20
BODY = bytes(500_000)
READ_BYTES = LARGE_BYTES + 20_000
PREFACE = f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, b"")
PING = f.frame(f.PING, 0, f.CONNECTION, bytes(8))
PUT = (
    b"\x83\x86"
    + field(b":path", b"/etcdserverpb.KV/Put")
    + field(b"content-type", b"application/grpc")
)


class Sender:
    """A client whose data arrives in several reads, and only while the server reads."""

    def __init__(self, transport, receive, data: bytes) -> None:
        self.transport, self._receive, self.rest = transport, receive, memoryview(data)

    def step(self) -> bool:
        if not self.rest or not self.transport.reading or self.transport.closing:
            return False
        data, self.rest = self.rest[:READ_BYTES], self.rest[READ_BYTES:]
        self._receive(bytes(data))
        return True


class Http2Sender(Sender):
    """A client whose requests alternate frame by frame, as far as their windows allow."""

    def __init__(self, one: OneConnection, kind: str, streams: int) -> None:
        fields, body = REQUEST + field(b"content-length", b"%d" % len(BODY)), BODY
        if kind == "grpc":
            fields, body = PUT, prefixed(PutRequest(b"k", BODY).encode())
        elif kind == "oversized":
            fields, body = PUT, b"\0" + f.number(100 << 20) + BODY
        elif kind == "unannounced":
            fields, body = REQUEST, BODY[:200_000]
        super().__init__(one.transport, one.receive, body)
        self.one, self._size = one, len(body)
        # For each stream, how much has been sent, and how much the server allows
        self.sent = dict.fromkeys(range(1, 2 * streams, 2), 0)
        self.allowed = dict.fromkeys(self.sent, STREAM_WINDOW)
        one.receive(PREFACE + b"".join(head(stream, fields, end=False) for stream in self.sent))

    def step(self) -> bool:
        for frame in self.one.frames():
            if frame.kind == f.WINDOW_UPDATE and frame.stream:
                self.allowed[frame.stream] += int.from_bytes(frame.payload, "big")
        frames = []
        for _ in range(READ_BYTES // f.MAX_PAYLOAD):
            for stream, start in self.sent.items():
                end = min(start + f.MAX_PAYLOAD, self.allowed[stream], len(self.rest))
                if start < end:
                    flags = f.END_STREAM if end == self._size else 0
                    data = bytes(self.rest[start:end])
                    frames.append(f.frame(f.DATA, flags, f.number(stream), data))
                    self.sent[stream] = end
        assert self.transport.reading
        self._receive(b"".join(frames))
        return bool(frames)


class Server:
    """A listener whose requests are answered when the test says so."""

    def __init__(self, budget: int = BUDGET) -> None:
        self.later = Later()
        self.listener = Wire(self.later, Limits(budget_bytes=budget)).listener
        self.connections: Connections = self.listener._connections
        self.calls: list = []
        methods = {"KV.Put": lambda _, call: self.calls.append(call)}
        self.grpc = GrpcServer(methods, Scheduler(Timers().call_later, float))
        self.senders: list[Sender] = []
        self.http2: list[OneConnection] = []
        self.answered = 0

    def connect(self, kind: str, streams: int = 1) -> Sender:
        if kind in ("length", "chunked"):
            wire = Wire(self.later, listener=self.listener)
            data = request("PUT", body=BODY)
            if kind == "chunked":
                data = request("PUT", headers=["Transfer-Encoding: chunked"])
                data += chunk(BODY) + b"0\r\n\r\n"
            sender = Sender(wire.transport, wire.send, data)
        else:
            one = OneConnection(self.grpc.open, self.later, self.connections)
            self.http2.append(one)
            sender = Http2Sender(one, kind, streams)
        self.senders.append(sender)
        return sender

    def read(self) -> None:
        """Let the clients send in rotation, for as long as the server reads."""
        while True:
            for one in self.http2:
                one.turn()
            if not sum(sender.step() for sender in self.senders):
                return

    def answer_all(self) -> int:
        """Answer requests until no more arrive, without letting time pass; return how many."""
        before = self.answered
        while self.read() or self.calls or self.later.requests:
            self.answered += 1
            if self.calls:
                self.calls.pop(0).answer(PutResponse())
            else:
                self.later.requests.pop(0).respond(200)
        return self.answered - before

    @property
    def refusals(self) -> tuple[int, int]:
        """The numbers of refused requests and of closed connections."""
        refusals = self.listener.budget.refusals
        return refusals["connection_quota"], refusals["connection_closed"]


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("kind", ["length", "chunked", "grpc", "http2"])
def test_each_burst_larger_than_the_budget_is_served_completely(kind: str) -> None:
    server = Server()
    for _ in range(2):
        for _ in range(30):
            server.connect(kind)
        assert (server.answer_all(), server.refusals) == (30, (0, 0))
    uploads = server.connections.uploads
    assert (uploads.slots, uploads.queue, uploads.size, uploads.missing) == ({}, {}, 0, 0)


def test_small_request_overtakes_queued_uploads() -> None:
    server = Server()
    waiting = [server.connect("length") for _ in range(10)][-1]
    server.read()
    Wire(server.later, listener=server.listener).send(request("PUT", "/small", bytes(60_000)))
    assert (waiting.transport.reading, server.later.paths[-1]) == (False, b"/small")


@pytest.mark.parametrize(("connections", "streams"), [(1, 30), (10, 4)])
def test_interleaved_streams_are_all_served(connections, streams) -> None:
    server = Server()
    for _ in range(connections):
        server.connect("grpc", streams)
    assert (server.answer_all(), server.refusals) == (connections * streams, (0, 0))


def test_streams_without_a_length_are_not_rejected_for_their_potential_size() -> None:
    server = Server()
    server.connect("unannounced", 20)
    assert (server.answer_all(), server.refusals) == (20, (0, 0))


@pytest.mark.parametrize("kind", ["chunked", "unannounced"])
def test_slow_uploads_without_a_length_leave_the_default_budget_to_others(kind: str) -> None:
    server = Server(DEFAULT_BUDGET_BYTES)
    for _ in range(20):
        slow = server.connect(kind)
        slow.rest = slow.rest[:READ_BYTES]
    server.connect("grpc")
    assert server.answer_all() == 1


def test_oversized_messages_are_charged_only_for_the_bytes_read() -> None:
    server = Server(DEFAULT_BUDGET_BYTES)
    for _ in range(3):
        slow = server.connect("oversized")
        slow.rest = slow.rest[:READ_BYTES]
    server.connect("grpc")
    assert server.answer_all() == 1


def test_request_that_announces_more_than_the_budget_causes_no_refusals() -> None:
    server = Server()
    huge = request("PUT", body=bytes(BUDGET + 1))[:READ_BYTES]
    Wire(server.later, listener=server.listener).send(huge)
    for _ in range(10):
        server.connect("length")
    assert (server.answer_all(), server.refusals) == (10, (0, 0))


@pytest.mark.slow
@pytest.mark.every_build
def test_requests_are_rejected_when_even_their_first_bytes_fill_the_budget() -> None:
    server = Server()
    for _ in range(160):
        server.connect("length")
    answered = server.answer_all()
    assert 80 < answered < 160
    assert server.refusals == (160 - answered, 0)


@pytest.mark.parametrize("kind", ["length", "grpc"])
def test_any_number_of_stalled_uploads_delays_others_only_briefly(kind: str) -> None:
    server = Server()
    for _ in range(2):
        for _ in range(20):
            stalled = server.connect(kind)
            stalled.rest = stalled.rest[:READ_BYTES]
        server.connect(kind)
        assert server.answer_all() == 0
        for _ in range(STALLED_SECONDS):
            server.listener.tick()
        assert (server.answer_all(), server.refusals) == (1, (0, 0))


def test_disconnected_clients_release_their_slots_and_queue_positions() -> None:
    server = Server()
    leaving = [server.connect(kind) for kind in ("length", "grpc") * 10]
    for sender in leaving:
        sender.step()
    server.connect("length").step()
    for sender in leaving:
        sender.transport.abort()
        sender.transport.protocol.connection_lost(None)
    assert server.answer_all() == 1


def test_pipelined_uploads_leak_no_slot() -> None:
    server = Server()
    for kind in ("length", "chunked") * 3:
        sender = server.connect(kind)
        sender.rest = memoryview(bytes(sender.rest) * 3)
    assert (server.answer_all(), server.connections.uploads.slots) == (18, {})


def test_malformed_upload_releases_its_slot_before_its_connection_closes() -> None:
    server = Server()
    sender = server.connect("chunked")
    sender.rest = memoryview(bytes(sender.rest[:-5]) + b"no size\r\n")
    assert (server.answer_all(), server.connections.uploads.slots) == (0, {})


def test_queued_stream_that_ends_within_its_window_starts_without_a_slot() -> None:
    server = Server()
    for _ in range(10):
        server.connect("length").step()
    sender = server.connect("unannounced")
    sender.step()
    sender.one.receive(f.frame(f.DATA, f.END_STREAM, f.number(1), b""))
    assert len(server.later.requests) == 1
    assert server.later.requests[0].account not in server.connections.uploads.queue


def test_response_to_an_earlier_request_does_not_admit_a_queued_upload() -> None:
    server = Server()
    for _ in range(10):
        server.connect("length").step()
    wire = Wire(server.later, listener=server.listener)
    wire.send(request("GET") * 2 + request("PUT", body=BODY)[:READ_BYTES])
    server.later.requests[0].respond(200)
    assert not wire.transport.reading


def test_requests_get_their_full_timeout_after_slots_have_expired() -> None:
    server = Server()
    for _ in range(2):
        waiting = [server.connect("length") for _ in range(10)][-1]
        server.read()
        for _ in range(STALLED_SECONDS):
            assert not waiting.transport.reading
            server.listener.tick()
        assert waiting.transport.reading


def test_slots_do_not_expire_while_the_queue_moves() -> None:
    server = Server()
    last = [server.connect("length") for _ in range(20)][-1]
    for _ in range(STALLED_SECONDS):
        server.read()
        server.later.requests.pop(0).respond(200)
        server.listener.tick()
    assert not last.transport.reading


@pytest.mark.parametrize("kind", ["grpc", "http2", "unannounced"])
def test_queued_stream_holds_one_window_and_lets_its_connection_continue(kind: str) -> None:
    server = Server()
    for _ in range(10):
        server.connect("length").step()
    sender = server.connect(kind)
    while sender.step():
        pass
    assert sender.sent == {1: STREAM_WINDOW}
    sender.one.receive(PING + PING + head(3))
    assert [frame.kind for frame in sender.one.frames()] == [f.PING, f.PING]
    assert len(server.later.requests) == 1
    assert (server.answer_all(), server.refusals) == (12, (0, 0))


def test_stream_with_a_slot_can_send_the_rest_after_one_round_trip() -> None:
    sender = Server().connect("grpc")
    sender.step()
    sender.step()
    assert sender.allowed[1] >= len(sender.rest)


def test_queued_streams_that_ignore_their_windows_are_refused_before_the_budget_is_full() -> None:
    server = Server()
    for _ in range(40):
        server.connect("grpc").allowed[1] = f.MAX_WINDOW
    for sender in server.senders:
        sender.rest = sender.rest[:-1]
    server.read()
    assert server.refusals[0] > 0 == server.refusals[1]


def test_connection_with_many_queued_streams_does_not_starve_another() -> None:
    server = Server()
    server.connect("grpc", 30)
    server.read()
    other = server.connect("grpc")
    for _ in range(5):
        server.read()
        server.calls.pop(0).answer(PutResponse())
    server.read()
    assert other.sent == {1: len(other.rest)}


def begin_upload(uploads: Uploads, size: int) -> Upload:
    """Return a request on a new connection that has just asked for a slot."""
    upload = Upload(uploads, Client(uploads.budget).account, size, lambda: None)
    assert upload.receive(READ_BYTES)
    return upload


def test_one_request_gets_a_slot_even_if_it_exceeds_the_allowance() -> None:
    uploads = Uploads(ConnectionBudget(BUDGET))
    Client(uploads.budget).account.charge(BUDGET - len(BODY))
    assert not begin_upload(uploads, len(BODY)).is_queued


def test_smaller_upload_waits_behind_a_queued_one_until_memory_is_freed() -> None:
    uploads = Uploads(ConnectionBudget(BUDGET))
    other = Client(uploads.budget).account
    other.charge(BUDGET // 2)
    started = [begin_upload(uploads, size) for size in (1_000_000, 1_000_000, 200_000)]
    assert [upload.is_queued for upload in started] == [False, True, True]
    other.close()
    uploads.tick()
    assert list(uploads.slots) == started


def test_slot_reserves_only_the_bytes_that_can_still_arrive() -> None:
    uploads = Uploads(ConnectionBudget(BUDGET))
    shorter, cancelled = (begin_upload(uploads, len(BODY)) for _ in range(2))
    cancelled.end()
    shorter.receive(len(BODY) - 1000)
    assert uploads.missing == 1000
    shorter.complete()
    assert uploads.missing == 0


def test_expired_upload_asks_for_a_slot_again_only_after_substantial_progress() -> None:
    uploads = Uploads(ConnectionBudget(BUDGET))
    upload = begin_upload(uploads, len(BODY))
    upload.withdraw()
    for received, has_slot in (LARGE_BYTES, False), (LARGE_BYTES + 1, True):
        upload.receive(READ_BYTES + received)
        assert (upload in uploads.slots) == has_slot
