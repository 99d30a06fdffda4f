"""Constants and helpers for building and validating HTTP/2 frames (RFC 9113)."""

from typing import Final

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
HEAD_BYTES: Final = 9
# The largest payload that both sides accept without negotiation
MAX_PAYLOAD: Final = 16384
MAX_WINDOW: Final = (1 << 31) - 1
# The initial flow-control window of a connection and of each stream
DEFAULT_WINDOW: Final = 65535

# Frame types
DATA: Final = 0
HEADERS: Final = 1
PRIORITY: Final = 2
RST_STREAM: Final = 3
SETTINGS: Final = 4
PUSH_PROMISE: Final = 5
PING: Final = 6
GOAWAY: Final = 7
WINDOW_UPDATE: Final = 8
CONTINUATION: Final = 9

# Flags. ACK and END_STREAM share a bit, whose meaning depends on the frame type.
ACK: Final = 0x01
END_STREAM: Final = 0x01
END_HEADERS: Final = 0x04
PADDED: Final = 0x08
HAS_PRIORITY: Final = 0x20

# Error codes for GOAWAY and RST_STREAM
NO_ERROR: Final = 0
PROTOCOL_ERROR: Final = 1
INTERNAL_ERROR: Final = 2
FLOW_CONTROL_ERROR: Final = 3
STREAM_CLOSED: Final = 5
FRAME_SIZE_ERROR: Final = 6
REFUSED_STREAM: Final = 7
CANCEL: Final = 8
COMPRESSION_ERROR: Final = 9
ENHANCE_YOUR_CALM: Final = 11

# Setting identifiers
HEADER_TABLE_SIZE: Final = 1
ENABLE_PUSH: Final = 2
MAX_CONCURRENT_STREAMS: Final = 3
INITIAL_WINDOW_SIZE: Final = 4
MAX_FRAME_SIZE: Final = 5
MAX_HEADER_LIST_SIZE: Final = 6

# Stream 0, which stands for the whole connection. Stream IDs are kept in their four-byte wire
# format, which sorts numerically.
CONNECTION: Final = b"\x00\x00\x00\x00"


class Http2Error(Exception):
    """A protocol violation by the other side. The connection is closed with this code and text."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(code, text)
        self.code = code
        self.text = text


def frame(kind: int, flags: int, stream_id: bytes, payload: bytes) -> bytes:
    return frame_head(kind, flags, stream_id, len(payload)) + payload


def frame_head(kind: int, flags: int, stream_id: bytes, size: int) -> bytes:
    """Return the header of a frame with `size` bytes of payload."""
    return (size << 16 | kind << 8 | flags).to_bytes(5, "big") + stream_id


def header_frames(flags: int, stream_id: bytes, block: bytes) -> bytes:
    """Return a header block as one HEADERS frame, followed by CONTINUATION frames if it is long."""
    if len(block) <= MAX_PAYLOAD:
        head = len(block) << 16 | HEADERS << 8 | END_HEADERS | flags
        return head.to_bytes(5, "big") + stream_id + block
    frames = [frame(HEADERS, flags, stream_id, block[:MAX_PAYLOAD])]
    for start in range(MAX_PAYLOAD, len(block), MAX_PAYLOAD):
        is_last = start + MAX_PAYLOAD >= len(block)
        part = block[start : start + MAX_PAYLOAD]
        frames.append(frame(CONTINUATION, END_HEADERS if is_last else 0, stream_id, part))
    return b"".join(frames)


def number(value: int) -> bytes:
    return value.to_bytes(4, "big")


def check_control_frame(kind: int, flags: int, stream_id: bytes, size: int) -> None:
    """Raise Http2Error if a control frame has an invalid type, stream ID or size."""
    if kind == WINDOW_UPDATE:
        if size != 4:
            raise _wrong_size("WINDOW_UPDATE")
    elif kind == PING:
        if size != 8:
            raise _wrong_size("PING")
        if stream_id != CONNECTION:
            raise invalid("PING")
    elif kind == SETTINGS:
        if size % 6 or (flags & ACK and size):
            raise _wrong_size("SETTINGS")
        if stream_id != CONNECTION:
            raise invalid("SETTINGS")
    elif kind == RST_STREAM:
        if size != 4:
            raise _wrong_size("RST_STREAM")
    elif kind == PUSH_PROMISE:
        raise Http2Error(PROTOCOL_ERROR, "unexpected PUSH_PROMISE")


def invalid(name: str) -> Http2Error:
    """Return the error for a frame with an invalid stream ID or payload."""
    return Http2Error(PROTOCOL_ERROR, f"invalid {name} frame")


def _wrong_size(name: str) -> Http2Error:
    return Http2Error(FRAME_SIZE_ERROR, f"invalid {name} frame size")


def without_padding(payload: bytes) -> bytes:
    """Strip the padding from a frame's payload. Raises Http2Error if the pad length is invalid."""
    if not payload or payload[0] >= len(payload):
        raise Http2Error(PROTOCOL_ERROR, "invalid padding")
    return payload[1 : len(payload) - payload[0]]
