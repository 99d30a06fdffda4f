"""Streams cut bytes into frames, and end in bounded time even if the other side does nothing."""

import asyncio
import socket
import struct
from collections.abc import Callable
from typing import cast

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raft.transport.link import send_receipt
from raft.transport.stream import FrameError, FrameReader, PeerStream
from tests.raft.transport.conftest import Run
from tests.raft.transport.members import frame

MAX = 1000


@pytest.mark.slow
@pytest.mark.every_build
@settings(deadline=None, max_examples=200)
@given(payloads=st.lists(st.binary(max_size=40), max_size=8), data=st.data())
def test_frame_reader_returns_the_same_frames_however_the_input_is_split(
    payloads: list[bytes], data: st.DataObject
) -> None:
    wire = b"".join(map(frame, payloads))
    cuts = data.draw(st.lists(st.integers(0, len(wire)), max_size=10).map(sorted))
    reader = FrameReader(MAX)
    frames: list[bytes] = []
    for start, end in zip([0, *cuts], [*cuts, len(wire)], strict=True):
        frames += reader.feed(wire[start:end])
    assert frames == [payload for payload in payloads if payload]


@pytest.mark.slow
@pytest.mark.every_build
@settings(deadline=None, max_examples=200)
@given(pieces=st.lists(st.binary(max_size=20), max_size=20))
def test_frame_reader_keeps_no_more_bytes_than_arrived(pieces: list[bytes]) -> None:
    reader = FrameReader(MAX)
    try:
        for piece in pieces:
            assert sum(map(len, reader.feed(piece))) <= sum(map(len, pieces))
    except FrameError:
        pass
    assert len(reader._rest) <= sum(map(len, pieces))


def test_frame_reader_rejects_an_oversized_frame_by_its_length_prefix() -> None:
    assert FrameReader(MAX).feed(frame(bytes(MAX))) == [bytes(MAX)]
    with pytest.raises(FrameError, match="1001"):
        FrameReader(MAX).feed(frame(bytes(MAX + 1))[:4])


class FakeTransport:
    """Records what a stream does to its connection."""

    def __init__(self) -> None:
        self.written: list[bytes] = []
        self.buffered = 0
        self.is_closed = False
        self.is_aborted = False
        # Whether one direction can be closed. TLS cannot do that.
        self.has_halves = True
        self.has_ended = False

    def set_protocol(self, _: asyncio.BaseProtocol) -> None:
        pass

    def write(self, data: bytes) -> None:
        self.written.append(data)

    def get_write_buffer_size(self) -> int:
        return self.buffered

    def can_write_eof(self) -> bool:
        return self.has_halves

    def write_eof(self) -> None:
        self.has_ended = True

    def close(self) -> None:
        self.is_closed = True

    def abort(self) -> None:
        self.is_closed = self.is_aborted = True

    def is_closing(self) -> bool:
        return self.is_closed


class Fixture:
    """A stream over a fake connection; needs a running event loop."""

    def __init__(self) -> None:
        self.frames: list[bytes] = []
        self.lost: list[str] = []
        self.streams: set[PeerStream] = set()
        self.transport = FakeTransport()
        self.stream = PeerStream(
            on_frames=lambda _, frames: self.frames.extend(frames),
            on_lost=lambda _, reason: self.lost.append(reason),
            max_frame_bytes=MAX,
            max_silent_ticks=3,
            streams=self.streams,
        )

    def connect(self, received: bytes = b"") -> None:
        self.stream.take_over(cast(asyncio.Transport, self.transport), received)


def in_loop(run: Run, body: Callable[[], None]) -> None:
    async def scenario() -> None:
        body()

    run(scenario())


def test_stream_reads_bytes_that_followed_the_handshake(run: Run) -> None:
    def body() -> None:
        f = Fixture()
        f.connect(frame(b"a") + frame(b"b")[:3])
        f.stream.data_received(frame(b"b")[3:])
        assert f.frames == [b"a", b"b"]
        assert f.streams == {f.stream}

    in_loop(run, body)


def test_stream_writes_a_frame_in_one_call(run: Run) -> None:
    def body() -> None:
        f = Fixture()
        f.connect()
        f.stream.write(b"payload")
        assert f.transport.written == [frame(b"payload")]

    in_loop(run, body)


def test_stream_sends_an_empty_frame_only_when_idle(run: Run) -> None:
    def body() -> None:
        f = Fixture()
        f.connect()
        f.stream.tick()
        assert f.transport.written == [bytes(4)]
        f.stream.write(b"x")
        f.stream.tick()
        f.transport.buffered = 10
        f.stream.tick()
        assert f.transport.written == [bytes(4), frame(b"x")]

    in_loop(run, body)


def test_stream_sends_no_keepalive_on_a_closing_connection(run: Run) -> None:
    def body() -> None:
        f = Fixture()
        f.connect()
        f.transport.is_closed = True
        f.stream.write_keepalives()
        assert f.transport.written == []

    in_loop(run, body)


def test_receipts_are_not_buffered_for_a_peer_that_does_not_read(run: Run) -> None:
    def body() -> None:
        f = Fixture()
        f.connect()
        for buffered in (0, 1_000_000):
            f.transport.buffered = buffered
            f.stream.data_received(frame(b"a"))
            send_receipt(f.stream, ())
            assert len(f.transport.written) == 1

    in_loop(run, body)


def test_stream_that_is_silent_for_too_long_is_aborted(run: Run) -> None:
    def body() -> None:
        f = Fixture()
        f.connect()
        for _ in range(3):
            f.stream.tick()
        f.stream.data_received(bytes(4))
        for _ in range(3):
            f.stream.tick()
        assert not f.transport.is_aborted
        f.stream.tick()
        assert f.transport.is_aborted
        f.stream.connection_lost(None)
        assert f.lost == ["nothing received for 3 ticks"]
        assert f.frames == []

    in_loop(run, body)


@pytest.mark.parametrize("has_halves", [True, False])
def test_stream_close_waits_for_the_other_side(run: Run, has_halves: bool) -> None:
    """Closing both directions at once could reset the connection and lose written data."""

    def body() -> None:
        f = Fixture()
        f.transport.has_halves = has_halves
        f.connect()
        f.stream.close("removed")
        f.stream.close("again")
        assert (f.transport.has_ended, f.transport.is_closed) == (has_halves, not has_halves)
        f.stream.write(b"late")
        f.stream.tick()
        f.stream.data_received(frame(b"late"))
        assert (f.transport.written, f.frames, f.lost) == ([], [], [])
        f.stream.connection_lost(None)
        assert f.lost == ["removed"]

    in_loop(run, body)


def test_stream_close_to_a_peer_that_does_not_read_aborts(run: Run) -> None:
    def body() -> None:
        f = Fixture()
        f.connect()
        f.stream.close("removed")
        for _ in range(4):
            f.stream.tick()
        assert f.transport.is_aborted
        assert f.transport.written == []
        f.stream.connection_lost(OSError("reset"))
        assert f.lost == ["removed"]
        assert f.streams == set()

    in_loop(run, body)


def test_stream_reset_by_the_peer_can_be_closed(run: Run) -> None:
    """`write_eof` raises if asyncio has not noticed the reset yet."""

    async def scenario() -> None:
        lost: list[str] = []
        stream = PeerStream(
            on_frames=lambda *_: None,
            on_lost=lambda _, reason: lost.append(reason),
            max_frame_bytes=MAX,
            max_silent_ticks=1,
            streams=set(),
        )
        with socket.create_server(("127.0.0.1", 0)) as server:
            ours = socket.create_connection(server.getsockname())
            theirs, _ = server.accept()
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_connection(asyncio.Protocol, sock=ours)
        stream.take_over(transport, b"")
        theirs.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        theirs.close()
        stream.close("removed")
        await stream.lost
        assert lost == ["removed"]

    run(scenario())


def test_stream_with_an_oversized_frame_is_aborted(run: Run) -> None:
    def body() -> None:
        f = Fixture()
        f.connect()
        f.stream.data_received(b"GET / HTTP/1.1\r\n\r\n")
        assert f.transport.is_aborted
        f.stream.connection_lost(None)
        assert f.lost == ["frame of 1195725856 bytes exceeds the limit of 1000"]

    in_loop(run, body)
