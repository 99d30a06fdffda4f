"""Attacks on HTTP/2 over real sockets. Other clients must be served meanwhile."""

import time
from collections.abc import Callable, Iterator

import pytest

from pyetcd.http import Limits
from pyetcd.http.budget import REQUEST_BYTES
from pyetcd.http.http2 import Http2Connection
from pyetcd.http.outbox import UNREAD_SECONDS
from pyetcd.protocol.framing import frames as f
from tests.pyetcd.http.echo import Application
from tests.support.http2 import REQUEST, WAIT_SECONDS, RawClient, ServerThread, field, head

LATER = REQUEST + field(b"later", b"")
ONE = f.number(1)
PING = f.frame(f.PING, 0, f.CONNECTION, b"x" * 8)
EMPTY_SETTINGS = f.frame(f.SETTINGS, 0, f.CONNECTION, b"")


class Server(ServerThread):
    """A server with `Application`."""

    def __init__(self, limits: Limits | None = None) -> None:
        self.app = Application()
        super().__init__(self.app.open, limits=limits)

    def connection(self) -> Http2Connection:
        """Return the only connection."""
        (connection,) = self.listener._connections.open
        assert isinstance(connection, Http2Connection)
        return connection

    def wait_until(self, condition: Callable[[], bool]) -> None:
        """Return when the condition is true in the thread of the server."""
        deadline = time.monotonic() + WAIT_SECONDS
        while not self.run(condition):
            assert time.monotonic() < deadline, "it never became true"

    def pass_seconds(self, count: int) -> None:
        """Let the listener check its timeouts as if time had passed."""
        for _ in range(count):
            self.run(self.listener.tick)


@pytest.fixture
def server() -> Iterator[Server]:
    """Start a server. After the attack, it must serve another client, and have no bug to report."""
    with Server() as server:
        yield server
        with RawClient(server.port) as client:
            assert ask(client, 1, b"body") == b"body"
        assert not server.crashes


def ask(client: RawClient, stream: int, body: bytes, fields: bytes = REQUEST) -> bytes:
    """Send a request; return the body of its answer."""
    data = f.frame(f.DATA, f.END_STREAM, f.number(stream), body)
    client.send(head(stream, fields, end=False) + data)
    client.receive_until(f.HEADERS, stream)
    frames = client.receive_until(f.HEADERS, stream)
    return b"".join(frame.payload for frame in frames if frame.kind == f.DATA)


def settings(name: int, value: int) -> bytes:
    """Return a SETTINGS frame."""
    return f.frame(f.SETTINGS, 0, f.CONNECTION, name.to_bytes(2, "big") + f.number(value))


@pytest.mark.parametrize(
    ("data", "code", "text"),
    [
        (b"\x00\x40\x01" + bytes(6), f.FRAME_SIZE_ERROR, "frame of 16385 bytes is too large"),
        (f.frame(f.PING, 0, f.CONNECTION, b"x"), f.FRAME_SIZE_ERROR, "invalid PING frame size"),
        (
            f.frame(f.SETTINGS, f.ACK, f.CONNECTION, bytes(6)),
            f.FRAME_SIZE_ERROR,
            "invalid SETTINGS frame size",
        ),
        (
            f.frame(f.WINDOW_UPDATE, 0, f.CONNECTION, b"123"),
            f.FRAME_SIZE_ERROR,
            "invalid WINDOW_UPDATE frame size",
        ),
        (
            f.frame(f.RST_STREAM, 0, ONE, b"123"),
            f.FRAME_SIZE_ERROR,
            "invalid RST_STREAM frame size",
        ),
        (settings(f.ENABLE_PUSH, 2), f.PROTOCOL_ERROR, "invalid SETTINGS frame"),
        (settings(f.MAX_FRAME_SIZE, 1), f.PROTOCOL_ERROR, "invalid SETTINGS frame"),
        (head(3) + head(1), f.PROTOCOL_ERROR, "stream ID is reused or out of order"),
        (f.frame(f.PUSH_PROMISE, 0, ONE, b""), f.PROTOCOL_ERROR, "unexpected PUSH_PROMISE"),
        (
            f.frame(f.SETTINGS, 0, f.CONNECTION, b"\0\x09\0\0\0\0" * 33),
            f.ENHANCE_YOUR_CALM,
            "too many settings",
        ),
        (
            settings(f.INITIAL_WINDOW_SIZE, 1 << 31),
            f.FLOW_CONTROL_ERROR,
            "INITIAL_WINDOW_SIZE is too large",
        ),
        (
            f.frame(f.WINDOW_UPDATE, 0, f.CONNECTION, f.number(0)),
            f.PROTOCOL_ERROR,
            "invalid WINDOW_UPDATE frame",
        ),
        (
            f.frame(f.WINDOW_UPDATE, 0, f.CONNECTION, f.number(f.MAX_WINDOW)),
            f.FLOW_CONTROL_ERROR,
            "the connection's window is too large",
        ),
        (
            f.frame(f.DATA, 0, ONE, b"x"),
            f.PROTOCOL_ERROR,
            "frame for a stream that is not open",
        ),
        (f.frame(f.DATA, f.PADDED, ONE, b"\x04abc"), f.PROTOCOL_ERROR, "invalid padding"),
        (head(2), f.PROTOCOL_ERROR, "client stream IDs must be odd"),
        (f.frame(f.HEADERS, 0, ONE, b"") + PING, f.PROTOCOL_ERROR, "incomplete header block"),
        (
            f.frame(f.CONTINUATION, f.END_HEADERS, ONE, b""),
            f.PROTOCOL_ERROR,
            "CONTINUATION without HEADERS",
        ),
        (
            f.frame(f.HEADERS, 0, ONE, b"") + f.frame(f.CONTINUATION, 0, ONE, bytes(16384)) * 16,
            f.ENHANCE_YOUR_CALM,
            "headers larger than 262144 bytes",
        ),
        (
            head(1, end=False) + f.frame(f.DATA, 0, ONE, b"") * 1001,
            f.ENHANCE_YOUR_CALM,
            "too many empty frames",
        ),
        (head(1, b"\xbe"), f.COMPRESSION_ERROR, "invalid header table index 62"),
        (head(1, b"\x80"), f.COMPRESSION_ERROR, "invalid header table index 0"),
        (
            head(1, b"\x3f\xe2\x1f"),
            f.COMPRESSION_ERROR,
            "table size 4097 exceeds the limit of 4096 bytes",
        ),
        (head(1, b"\x83\x20"), f.COMPRESSION_ERROR, "table size update after a field"),
        (head(1, b"\xff" * 6 + b"\x01"), f.COMPRESSION_ERROR, "integer too long"),
        (head(1, b"\x00\x05abc"), f.COMPRESSION_ERROR, "incomplete header block"),
        # The code for the end of a text, which is 30 ones, and padding of 8 bits
        (head(1, b"\x00\x84\xff\xff\xff\xff"), f.COMPRESSION_ERROR, "invalid Huffman code"),
        (head(1, b"\x00\x82\x1f\xff"), f.COMPRESSION_ERROR, "invalid Huffman code"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_violation_closes_the_connection_with_its_reason(
    server: Server, data: bytes, code: int, text: str
) -> None:
    with RawClient(server.port) as client:
        client.send(data)
        goaway = client.receive_until(f.GOAWAY)[-1]
        assert (goaway.payload[4:8], goaway.payload[8:]) == (f.number(code), text.encode())
        assert client.receive() is None


@pytest.mark.parametrize(
    "reset",
    [
        pytest.param(lambda id: f.frame(f.RST_STREAM, 0, id, f.number(8)), id="by the client"),
        # The client makes the server reset the stream.
        pytest.param(lambda id: f.frame(f.WINDOW_UPDATE, 0, id, f.number(0)), id="empty window"),
        pytest.param(
            lambda id: f.frame(f.WINDOW_UPDATE, 0, id, f.number(f.MAX_WINDOW)), id="large window"
        ),
        pytest.param(lambda id: f.frame(f.DATA, 0, id, b"x"), id="data after the end"),
        pytest.param(lambda id: f.frame(f.HEADERS, f.END_HEADERS, id, b""), id="second head"),
    ],
)
def test_rapid_resets_start_a_limited_number_of_requests(
    server: Server, reset: Callable[[bytes], bytes]
) -> None:
    started = server.app.started
    with RawClient(server.port) as client, RawClient(server.port) as other:
        for first in range(1, 2001, 200):
            streams = range(first, first + 200, 2)
            client.send(b"".join(head(id, LATER) + reset(f.number(id)) for id in streams) + PING)
            client.receive_until(f.PING)
        assert len(started) == 1000
        client.send(head(2001))
        assert ask(other, 1, b"body") == b"body"
        assert len(started) == 1001
        server.run(lambda: [stream.respond() for stream in started[:1000]])
        client.receive_until(f.HEADERS, 2001)


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("data", [PING, EMPTY_SETTINGS], ids=["PING", "SETTINGS"])
def test_client_that_reads_no_responses_is_disconnected(data: bytes) -> None:
    with Server() as server, RawClient(server.port) as client:
        client.receive_until(f.SETTINGS)
        connection = server.connection()
        client.flood(data * 1000, lambda: server.run(lambda: connection._streams.is_paused))
        assert server.run(connection._transport.get_write_buffer_size) < 10_000_000
        server.pass_seconds(UNREAD_SECONDS + 10)
        server.wait_until(lambda: server.listener.connections == 0)


@pytest.mark.slow
@pytest.mark.every_build
def test_settings_changes_are_applied_to_many_streams_once_per_read(server: Server) -> None:
    with RawClient(server.port) as client:
        client.send(b"".join(head(id, end=False) for id in range(1, 20_001, 2)))
        changes = settings(f.INITIAL_WINDOW_SIZE, 0) + settings(f.INITIAL_WINDOW_SIZE, 1)
        client.send(changes * 5000)
        for _ in range(10_001):
            client.receive_until(f.SETTINGS)


def test_incomplete_requests_are_refused_if_they_use_too_much_memory() -> None:
    with Server(Limits(budget_bytes=1_000_000)) as server, RawClient(server.port) as client:
        client.send(b"".join(head(id, end=False) for id in range(1, 4001, 2)))
        client.receive_until(f.RST_STREAM, 3999)
        assert 700_000 < server.listener.budget.used <= 750_000
        with RawClient(server.port) as other:
            assert ask(other, 1, b"body") == b"body"


@pytest.mark.slow
@pytest.mark.every_build
def test_shared_headers_are_charged_once_until_their_last_request_ends(server: Server) -> None:
    def used_after(data: bytes) -> int:
        client.send(data + PING)
        client.receive_until(f.PING, 0)
        return server.run(lambda: server.listener.budget.used)

    def reset(id: int) -> bytes:
        return f.frame(f.RST_STREAM, 0, f.number(id), f.number(f.NO_ERROR))

    large = REQUEST + b"".join(field(b"x%d" % number, b"v" * 100) for number in range(25))
    with RawClient(server.port) as client:
        idle = used_after(b"")
        for first in 1, 5:
            one = used_after(head(first, large, end=False))
            assert one > idle + 5000
            assert used_after(head(first + 2, large, end=False)) == one + REQUEST_BYTES
            assert used_after(reset(first)) == one
            assert used_after(reset(first + 2)) == idle
        # The deadline is not shared, so each request pays for its own.
        short, long = (large + field(b"grpc-timeout", b"1" * size) for size in (1, 101))
        one = used_after(head(9, short, end=False))
        assert used_after(head(11, long, end=False)) == one + REQUEST_BYTES + 101


@pytest.mark.slow
def test_number_of_open_streams_is_limited(server: Server) -> None:
    with RawClient(server.port) as client:
        for first in range(1, 200_001, 10_000):
            client.send(b"".join(head(id, LATER) for id in range(first, first + 10_000, 2)))
        client.send(head(200_001))
        assert client.receive_until(f.RST_STREAM, 200_001)[-1].payload == f.number(f.REFUSED_STREAM)


@pytest.mark.slow
def test_requests_wait_while_the_client_does_not_read_large_responses(server: Server) -> None:
    # Otherwise, the listener would reset the stalled streams after a few seconds.
    server.run(lambda: server.listener._timer.cancel())
    with RawClient(server.port, b"\0\x04" + f.number(0)) as client:
        large = REQUEST + field(b"repeat", b"1000")
        for id in range(1, 101, 2):
            data = f.frame(f.DATA, f.END_STREAM, f.number(id), bytes(10_000))
            client.send(head(id, large, end=False) + data)
        client.receive_until(f.HEADERS, 93)
        client.send(PING)
        client.receive_until(f.PING)
        # Each response has 10 MB, so these reach the reserve of the budget.
        assert len(server.app.started) == 47
        client.send(f.frame(f.RST_STREAM, 0, ONE, f.number(8)))
        client.receive_until(f.HEADERS, 95)


@pytest.mark.parametrize("data", [b"", f.frame(f.HEADERS, 0, ONE, b"")], ids=["idle", "no end"])
def test_incomplete_request_head_times_out(data: bytes) -> None:
    with Server(Limits(head_seconds=3)) as server, RawClient(server.port) as client:
        client.send(data)
        client.receive_until(f.SETTINGS)
        client.receive_until(f.SETTINGS)
        server.pass_seconds(5)
        server.wait_until(lambda: server.listener.connections == (0 if data else 1))


def test_connection_window_counts_all_data(server: Server) -> None:
    """Otherwise, the window would shrink with each cancelled request."""
    with RawClient(server.port) as client:
        client.send(head(1, end=False) + f.frame(f.RST_STREAM, 0, ONE, f.number(8)))
        data = f.frame(f.DATA, f.PADDED, ONE, b"\xff" + bytes(15_999))
        for _ in range(4):
            client.send(data * 525)
            update = client.receive_until(f.WINDOW_UPDATE)[-1]
            assert int.from_bytes(update.payload, "big") > 8_000_000


def test_response_blocked_by_flow_control_does_not_block_others(server: Server) -> None:
    with RawClient(server.port, b"\0\x04" + f.number(0)) as client:
        body = f.frame(f.DATA, f.END_STREAM, ONE, b"abc")
        client.send(head(1, end=False) + body + head(3))
        client.receive_until(f.HEADERS, 3)
        client.send(f.frame(f.WINDOW_UPDATE, 0, ONE, f.number(2)))
        assert client.receive_until(f.DATA, 1)[-1].payload == b"ab"
        # The window is -1 and then 0, until the client enlarges it.
        client.send(settings(f.INITIAL_WINDOW_SIZE, 1) + head(5))
        assert client.receive_until(f.DATA, 1)[-1].payload == b"c"


def test_trailers_of_a_finished_request_still_update_the_hpack_table(server: Server) -> None:
    with RawClient(server.port) as client:
        assert ask(client, 1, b"ab") == b"ab"
        client.send(head(1, field(b"repeat", b"2", b"\x40")))
        assert ask(client, 3, b"ab", REQUEST + b"\xbe") == b"abab"


def test_late_and_unknown_frames_are_ignored(server: Server) -> None:
    with RawClient(server.port) as client:
        assert ask(client, 1, b"body") == b"body"
        client.send(f.frame(f.RST_STREAM, 0, ONE, f.number(8)))
        client.send(f.frame(f.WINDOW_UPDATE, 0, ONE, f.number(0)))
        client.send(f.frame(f.DATA, 0, ONE, b"late"))
        client.send(f.frame(f.PRIORITY, 0, f.number(9), bytes(5)) * 10_000)
        client.send(f.frame(99, 0xFF, f.number(7), b"?") + settings(0xFE03, 1))
        assert ask(client, 3, b"body") == b"body"


def test_small_response_does_not_queue_behind_megabytes_in_the_kernel(server: Server) -> None:
    window = f.number(1 << 30)
    with RawClient(server.port, b"\0\x04" + window) as client:
        client.send(f.frame(f.WINDOW_UPDATE, 0, f.CONNECTION, window))
        body = f.frame(f.DATA, f.END_STREAM, ONE, bytes(10_000))
        client.send(head(1, REQUEST + field(b"repeat", b"3000"), end=False) + body)
        client.receive_until(f.SETTINGS)
        connection = server.connection()
        # The buffers are full now, because the client reads nothing.
        server.wait_until(lambda: connection._streams.is_paused)
        client.send(head(3))
        # A large response does not keep the server from reading requests.
        server.wait_until(lambda: connection._highest == f.number(3))
        earlier = client.receive_until(f.HEADERS, 3)
        assert sum(len(frame.payload) for frame in earlier) < 2_000_000
