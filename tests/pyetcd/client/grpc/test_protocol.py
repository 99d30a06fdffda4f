"""The client's HTTP/2, against the package h2, which rejects any violation of the protocol."""

import pytest
from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.settings import SettingCodes
from hypothesis import given
from hypothesis import strategies as st

from pyetcd.client.grpc.methods import COMMON, all_methods, common_headers, headers_of
from pyetcd.client.grpc.protocol import NO_STATUS, STREAM_WINDOW, Call, GrpcConnection, NotHttp2
from pyetcd.client.transport import Address
from pyetcd.protocol.framing import frames
from pyetcd.protocol.framing.frames import Http2Error, frame, number
from pyetcd.protocol.messages.message import prefixed

HEADERS = headers_of(b"/a/b", common_headers(Address("etcd", 2379, False, "")), {})
GRPC = [(":status", "200"), ("content-type", "application/grpc")]
OK = [("grpc-status", "0")]


class Pair:
    """A client and a server, which exchange bytes when the test calls `talk`."""

    def __init__(self, **settings: int) -> None:
        self.client = GrpcConnection()
        self.server = H2Connection(H2Configuration(client_side=False))
        self.server.initiate_connection()
        self.server.update_settings({SettingCodes[name]: settings[name] for name in settings})
        self.events: list[events.Event] = []
        self.talk()

    def talk(self, piece: int = 1 << 30) -> None:
        while (answer := self.server.data_to_send()) or self.client.output:
            for start in range(0, len(answer), piece):
                self.client.receive(answer[start : start + piece])
            self.events += self.server.receive_data(self.client.pop_output())

    def start(self, request: bytes = b"", is_open: bool = False) -> tuple[Call, int]:
        call = Call(HEADERS, request, is_open)
        self.client.start(call)
        self.talk()
        return call, int.from_bytes(call.id)

    def uploaded(self, stream: int) -> bytes:
        received = (event for event in self.events if isinstance(event, events.DataReceived))
        return b"".join(event.data for event in received if event.stream_id == stream)

    def saw(self, kind: type[events.Event]) -> list[int]:
        return [event.stream_id for event in self.events if isinstance(event, kind)]

    def send(self, stream: int, data: bytes) -> int:
        """Send as much as the client allows, and return how much that was."""
        sent = 0
        while size := min(len(data) - sent, self.server.local_flow_control_window(stream), 16384):
            self.server.send_data(stream, data[sent : sent + size])
            sent += size
            self.talk()
        return sent


@pytest.mark.slow
@pytest.mark.every_build
@given(
    messages=st.lists(st.binary(max_size=40), max_size=4),
    frame_size=st.integers(1, 60),
    piece=st.integers(1, 80),
    padding=st.none() | st.integers(0, 5),
    missing=st.just(0) | st.integers(1, 20),
)
def test_only_whole_messages_arrive_however_they_are_divided_or_cut_off(
    messages: list[bytes], frame_size: int, piece: int, padding: int | None, missing: int
) -> None:
    pair = Pair()
    call, stream = pair.start(b"request")
    assert pair.uploaded(stream) == prefixed(b"request")
    pair.server.send_headers(stream, GRPC)
    data = b"".join(map(prefixed, messages))[: -missing or None]
    for start in range(0, len(data), frame_size):
        pair.server.send_data(stream, data[start : start + frame_size], pad_length=padding)
    pair.server.send_headers(stream, OK, end_stream=True)
    pair.talk(piece)
    while len(whole := b"".join(map(prefixed, messages))) > len(data):
        messages = messages[:-1]
    status = (0, "") if whole == data else (NO_STATUS, "the response is incomplete")
    assert ([*call.messages], (call.code, call.reason), pair.client.calls) == (messages, status, {})


def test_each_call_gets_its_own_status_while_the_header_table_changes() -> None:
    pair = Pair()
    for code in (3, 3, 3, 5, 3, 5, 5, 7, 3):
        call, stream = pair.start()
        pair.server.send_headers(stream, [*GRPC, ("grpc-status", str(code))], end_stream=True)
        pair.talk()
        assert call.code == code


def test_repeated_header_block_changes_its_meaning_with_the_table() -> None:
    client = Pair().client
    for code in (0, 5, 0):
        # The first block adds a status to the table, and the second refers to the newest entry.
        for block in (b"\x88\x40\x0bgrpc-status\x01%d" % code, b"\x88\xbe"):
            client.start(call := Call(HEADERS, b""))
            flags = frames.END_HEADERS | frames.END_STREAM
            client.receive(frame(frames.HEADERS, flags, call.id, block))
            assert call.code == code


def test_long_error_message_spans_frames_and_is_unquoted() -> None:
    pair = Pair()
    call, stream = pair.start()
    status = [("grpc-status", "3"), ("grpc-message", "%C3%BC 100%25" + "~" * 20_000)]
    pair.server.send_headers(stream, GRPC + status, end_stream=True)
    pair.talk()
    assert (call.code, call.reason) == (3, "ü 100%" + "~" * 20_000)
    pair.client.ping()
    pair.talk()
    assert not pair.client.awaits_pong


def test_headers_of_a_cancelled_call_still_update_the_table() -> None:
    pair = Pair()
    (first, one), (second, two) = pair.start(), pair.start()
    for stream in (one, two):
        pair.server.send_headers(stream, [*GRPC, ("grpc-status", "9")], end_stream=True)
    pair.client.cancel(first)
    pair.talk()
    assert (first.code, second.code) == (NO_STATUS, 9)


def test_uploads_wait_for_credit_and_share_it() -> None:
    pair = Pair(INITIAL_WINDOW_SIZE=1 << 20)
    (large, one), (small, two) = pair.start(bytes(500_000)), pair.start(b"renewal")
    assert (large.has_sent, small.has_sent) == (False, False)
    assert not pair.client.changed
    pair.server.increment_flow_control_window(20_000)
    pair.talk()
    assert (large.has_sent, small.has_sent) == (False, True)
    assert large in pair.client.changed  # Progress postpones the timeout.
    pair.server.increment_flow_control_window(500_000)
    pair.talk()
    assert pair.uploaded(one) == prefixed(bytes(500_000))
    assert pair.saw(events.StreamEnded) == [two, one]


def test_cancelled_upload_does_not_continue() -> None:
    pair = Pair(INITIAL_WINDOW_SIZE=1 << 20)
    call, _ = pair.start(bytes(70_000))
    pair.client.cancel(call)
    pair.server.increment_flow_control_window(70_000)
    pair.talk()
    assert not call.has_sent


def test_new_initial_window_applies_to_calls_in_progress() -> None:
    pair = Pair(INITIAL_WINDOW_SIZE=10, HEADER_TABLE_SIZE=0)
    call, stream = pair.start(bytes(100))
    assert len(pair.uploaded(stream)) == 10
    pair.server.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 105})
    pair.talk()
    assert call.has_sent


def test_slow_reader_buffers_one_window_and_holds_up_nobody() -> None:
    pair = Pair()
    (slow, one), (other, two) = pair.start(is_open=True), pair.start()
    for stream in (one, two):
        pair.server.send_headers(stream, GRPC)
    events_ = prefixed(bytes(10_000)) * 200
    assert pair.send(one, events_) == STREAM_WINDOW
    # A message that is larger than the window gets through, because its reader waits for it.
    assert pair.send(two, prefixed(bytes(2 * STREAM_WINDOW))) > 2 * STREAM_WINDOW
    assert [*other.messages] == [bytes(2 * STREAM_WINDOW)]
    while slow.messages:
        pair.client.take(slow)
    pair.talk()
    assert pair.send(one, events_[STREAM_WINDOW:]) == STREAM_WINDOW


def test_connection_gets_credit_for_cancelled_calls_too() -> None:
    client = Pair().client
    client._owed_bytes = frames.MAX_WINDOW // 2
    client.receive(frame(frames.DATA, 0, number(1), b"x") * 2)
    credit = number(frames.MAX_WINDOW // 2 + 1)
    assert client.output == [frame(frames.WINDOW_UPDATE, 0, frames.CONNECTION, credit)]


def test_call_that_the_server_declines_still_counts_as_sent() -> None:
    pair = Pair()
    calls = [pair.start(b"write")[0] for _ in range(5)]
    pair.server.reset_stream(1, frames.REFUSED_STREAM)
    pair.server.reset_stream(3, frames.INTERNAL_ERROR)
    pair.talk()
    pair.client.receive(frame(frames.GOAWAY, 0, frames.CONNECTION, number(5) + number(0)))
    assert not pair.client.is_accepting
    assert [call.is_over for call in calls] == [True, True, False, True, True]
    pair.client.lose("closed")
    assert [call.is_declined for call in calls] == [True, False, False, True, True]
    assert all(call.has_sent for call in calls)


@pytest.mark.parametrize("is_proxy", [False, True])
def test_write_waits_until_a_proxy_has_accepted_its_headers(is_proxy: bool) -> None:
    pair = Pair()
    _, stream = pair.start()
    pair.server.send_headers(
        stream, GRPC + ([("server", "nginx")] if is_proxy else []), end_stream=True
    )
    pair.talk()
    read, accepted, declined = calls = [Call(HEADERS, b"request") for _ in range(3)]
    for call in calls:
        call.is_write = call is not read
        pair.client.start(call)
    assert [call.has_sent for call in calls] == [True, not is_proxy, not is_proxy]
    pair.client.receive(frame(frames.GOAWAY, 0, frames.CONNECTION, accepted.id + number(0)))
    pair.client.changed.clear()
    pair.talk()
    assert [call.has_sent for call in calls] == [True, True, not is_proxy]
    assert pair.uploaded(int.from_bytes(accepted.id)) == prefixed(b"request")
    assert bool(pair.uploaded(int.from_bytes(declined.id))) != is_proxy
    # An acknowledgement by the proxy is no sign that its member is alive.
    assert not pair.client.changed


@pytest.mark.parametrize("end", ["cancelled", "reset", "rejected", "lost"])
@pytest.mark.parametrize("is_proxy", [False, True])
def test_write_that_has_ended_unsent_stays_unsent(end: str, is_proxy: bool) -> None:
    """It waits either for a proxy to accept its headers, or for credit."""
    pair = Pair(INITIAL_WINDOW_SIZE=100)
    _, stream = pair.start()
    pair.server.send_headers(
        stream, GRPC + ([("server", "nginx")] if is_proxy else []), end_stream=True
    )
    pair.talk()
    call, client = Call(HEADERS, bytes(1 if is_proxy else 200)), pair.client
    call.is_write = True
    client.start(call)
    if end == "cancelled":
        client.cancel(call)
    elif end == "lost":
        client.lose("closed")
    elif end == "reset":
        client.receive(frame(frames.RST_STREAM, 0, call.id, number(frames.INTERNAL_ERROR)))
    else:
        client.receive(frames.header_frames(frames.END_STREAM, call.id, b"\x8e"))  # Status 500
    client.pop_output()
    client.receive(frame(frames.SETTINGS, frames.ACK, frames.CONNECTION, b""))
    client.receive(frame(frames.WINDOW_UPDATE, 0, call.id, number(1000)))
    assert (call.is_over, call.has_sent, client.output) == (True, False, [])


def test_streams_are_released_however_a_call_ends() -> None:
    pair = Pair(INITIAL_WINDOW_SIZE=10)
    calls = [pair.start(is_open=True)[0] for _ in range(3)] + [pair.start(bytes(100))[0]]
    pair.client.cancel(calls[0])
    pair.client.end_requests(calls[1])
    pair.talk()
    for stream in (3, 5, 7):
        pair.server.send_headers(stream, GRPC + OK, end_stream=True)
    pair.talk()
    assert (pair.server.open_inbound_streams, pair.client.calls) == (0, {})
    assert pair.saw(events.StreamReset) == [1, 5, 7]
    pair.client.end_requests(calls[2])
    assert not pair.client.output


@pytest.mark.parametrize(("status", "kind"), [(502, "application/grpc"), (200, "text/html")])
def test_error_page_is_kept_up_to_a_limit(status: int, kind: str) -> None:
    pair = Pair()
    call, stream = pair.start()
    pair.server.send_headers(stream, [(":status", "103")])
    pair.server.send_headers(stream, [(":status", str(status)), ("content-type", kind)])
    for _ in range(3):
        pair.server.send_data(stream, b"<" * 3000)
    pair.talk()
    assert (call.is_over, call.http_status, call.page) == (True, status, b"<" * 6000)


def test_pings_are_answered_in_both_directions() -> None:
    pair = Pair()
    pair.client.ping()
    pair.server.ping(b"12345678")
    assert pair.client.awaits_pong
    pair.talk()
    assert not pair.client.awaits_pong
    assert isinstance(pair.events[-1], events.PingAckReceived)


def test_stream_ids_are_not_reused() -> None:
    pair = Pair()
    pair.client._next_id = frames.MAX_WINDOW
    assert pair.start()[1] == frames.MAX_WINDOW
    assert not pair.client.is_accepting


def test_settings_may_arrive_byte_by_byte_and_an_acknowledgment_gets_no_response() -> None:
    client = GrpcConnection()
    setting = frames.MAX_CONCURRENT_STREAMS.to_bytes(2) + number(9)
    for byte in frame(frames.SETTINGS, 0, frames.CONNECTION, setting):
        client.receive(bytes([byte]))
    assert client.max_calls == 9
    client.pop_output()
    client.receive(frame(frames.SETTINGS, frames.ACK, frames.CONNECTION, b""))
    assert not client.output


@pytest.mark.parametrize("answer", [b"HTTP/1.1 400 Bad Request\r\n", b"<!DOCTYPE", b"\x15\3\1\0\2"])
def test_other_protocols_are_recognized(answer: bytes) -> None:
    with pytest.raises(NotHttp2):
        GrpcConnection().receive(answer)


@pytest.mark.parametrize(
    "data",
    [
        frame(frames.DATA, 0, number(1), bytes(16385)),
        frame(frames.DATA, 0, number(1), prefixed(bytes(16379))) * 33,
        frame(frames.DATA, 0, number(1), b"\1\0\0\0\0"),
        frame(frames.HEADERS, frames.END_HEADERS, number(1), b"\xff\x7f"),
        frame(frames.HEADERS, 0, number(1), b"") + frame(frames.DATA, 0, number(1), b""),
        frame(frames.HEADERS, 0, number(1), b"")
        + frame(frames.CONTINUATION, 0, number(1), bytes(16384)) * 6,
        frame(frames.HEADERS, 0, number(1), b"")
        + frame(frames.CONTINUATION, 0, number(3), b"\x88"),
        frame(frames.CONTINUATION, 0, number(1), b""),
        frame(frames.GOAWAY, 0, frames.CONNECTION, b""),
        frame(frames.PUSH_PROMISE, 0, number(1), number(2)),
        frame(frames.SETTINGS, 0, frames.CONNECTION, bytes(5)),
        frame(frames.HEADERS, frames.END_HEADERS, number(1), b"\x08\x03abc"),
    ],
    ids=len,
)
def test_violations_are_errors(data: bytes) -> None:
    pair = Pair()
    pair.start()
    with pytest.raises(Http2Error):
        pair.client.receive(data)


def test_common_methods_agree_with_the_table() -> None:
    assert COMMON.items() <= all_methods().items()
