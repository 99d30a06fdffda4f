"""Collects request bodies that span several reads or use chunked encoding."""

import re
from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.http.request_head import Refused, read_header

# The maximum length of a chunk-size or trailer line, as in Go
_LINE_BYTES: Final = 4096
# Chunk framing may exceed the size of the payload by this many bytes.
_OVERHEAD_BYTES: Final = 16 << 10
# Matches a chunk-size line. Extensions are ignored, and may contain any visible character.
_CHUNK_SIZE = re.compile(rb"0*([0-9A-Fa-f]{1,8})[ \t]*(?:;[\t\x20-\x7e\x80-\xff]*)?\r\n")
_LINE_END: Final = b"\r\n"
# Limits the lines read per call, so that millions of tiny chunks cannot stall other clients.
_LINES_AT_ONCE: Final[StepSize] = 128


class Body:
    """Collects a body of known length."""

    def __init__(self, length: int) -> None:
        self.received = bytearray()
        self.is_complete = False
        # The number of bytes still expected for the body, or for the current chunk and its CRLF
        self._missing = length

    def feed(self, data: bytes, position: int) -> int:
        """Consume `data` from `position` onward, and return the offset of the first unused byte."""
        position = self._add(data, position)
        self.is_complete = not self._missing
        return position

    def _add(self, data: bytes, position: int) -> int:
        part = data[position : position + self._missing]
        self.received += part
        self._missing -= len(part)
        return position + len(part)


class ChunkedBody(Body):
    """Collects a chunked body (RFC 9112 7.1)."""

    def __init__(self, limit: int) -> None:
        super().__init__(0)
        self._limit = limit
        self._line = b""
        # The total size of the chunk framing so far
        self._overhead = 0
        self._in_trailers = False

    def feed(self, data: bytes, position: int) -> int:
        """Like `Body.feed`, but may leave some chunks for the next call.

        Raises Refused if the body is malformed or too large.
        """
        for _ in range(_LINES_AT_ONCE):
            if self._missing:
                position = self._add(data, position)
                if self._missing:
                    return position
                # The CRLF is read with the chunk and stripped here, which speeds up short chunks.
                if not self.received.endswith(_LINE_END):
                    raise Refused(400)
                del self.received[-len(_LINE_END) :]
            end = data.find(b"\n", position) + 1
            self._line += data[position : end or len(data)]
            if len(self._line) > _LINE_BYTES:
                raise Refused(400)
            if end == 0:
                return len(data)
            line, self._line = self._line, b""
            position = end
            if self._is_last(line):
                self.is_complete = True
                return position
        return position

    def _is_last(self, line: bytes) -> bool:
        """Parse a size or trailer line, and return whether it ends the body.

        Raises Refused if the line is malformed or a size limit is exceeded.
        """
        self._overhead += len(line) + len(_LINE_END)
        if self._overhead > _OVERHEAD_BYTES + len(self.received):
            raise Refused(413)
        if self._in_trailers:
            text = line.removesuffix(_LINE_END)
            if text == line or b"\r" in text:
                raise Refused(400)
            if text:
                read_header(text)  # validate only; no handler needs trailers
            return not text
        found = _CHUNK_SIZE.fullmatch(line)
        if found is None:
            raise Refused(400)
        size = int(found[1], 16)
        if len(self.received) + size > self._limit:
            raise Refused(413)
        if size:
            self._missing = size + len(_LINE_END)
        else:
            self._in_trailers = True
        return False
