"""Defines the server's HTTP/2 settings and applies the client's."""

from typing import Final

from pyetcd.http.streams import STREAM_WINDOW, Streams
from pyetcd.protocol.framing.frames import (
    ACK,
    CONNECTION,
    DEFAULT_WINDOW,
    ENABLE_PUSH,
    ENHANCE_YOUR_CALM,
    HEADER_TABLE_SIZE,
    INITIAL_WINDOW_SIZE,
    MAX_CONCURRENT_STREAMS,
    MAX_FRAME_SIZE,
    MAX_HEADER_LIST_SIZE,
    MAX_PAYLOAD,
    SETTINGS,
    WINDOW_UPDATE,
    Http2Error,
    frame,
    invalid,
    number,
)
from pyetcd.protocol.framing.hpack import HEADER_BYTES

# How much unread data a client may send on the whole connection
CONNECTION_WINDOW: Final = 16 << 20
# The limit on concurrent streams, set high because a client can open thousands of watch streams
MAX_STREAMS: Final = 100_000
_MAX_SETTINGS: Final = 32

GREETING: Final = frame(
    SETTINGS,
    0,
    CONNECTION,
    b"".join(
        name.to_bytes(2, "big") + number(value)
        for name, value in (
            (MAX_CONCURRENT_STREAMS, MAX_STREAMS),
            (INITIAL_WINDOW_SIZE, STREAM_WINDOW),
            (MAX_HEADER_LIST_SIZE, HEADER_BYTES),
        )
    ),
) + frame(WINDOW_UPDATE, 0, CONNECTION, number(CONNECTION_WINDOW - DEFAULT_WINDOW))


def apply_settings(streams: Streams, payload: bytes) -> None:
    """Apply and acknowledge a client's SETTINGS frame. Raises Http2Error if it is invalid."""
    if len(payload) > _MAX_SETTINGS * 6:
        raise Http2Error(ENHANCE_YOUR_CALM, "too many settings")
    for start in range(0, len(payload), 6):
        name = payload[start] << 8 | payload[start + 1]
        value = int.from_bytes(payload[start + 2 : start + 6], "big")
        if name == INITIAL_WINDOW_SIZE:
            streams.resize_windows(value)
        elif name == HEADER_TABLE_SIZE:
            streams.encoder.limit_table(value)
        elif not _is_valid(name, value):
            raise invalid("SETTINGS")
    streams.send(frame(SETTINGS, ACK, CONNECTION, b""))


def _is_valid(name: int, value: int) -> bool:
    """Return whether a setting is valid. Used for settings that the server otherwise ignores."""
    if name == MAX_FRAME_SIZE:
        return MAX_PAYLOAD <= value < 1 << 24
    return name != ENABLE_PUSH or value <= 1
