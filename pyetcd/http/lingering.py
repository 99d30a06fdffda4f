"""Closes connections without losing the end of their output.

Input that reaches a closed socket causes a TCP reset, which discards whatever the kernel has not
sent yet. A *lingering* connection therefore stays open and ignores its input, until the client
closes it or has had time to receive everything.
"""

import asyncio
import sys
from contextlib import suppress
from typing import Final

if sys.platform == "linux":
    from fcntl import ioctl

# Linux's request for the number of bytes that a TCP socket has not sent yet
_SIOCOUTQNSD: Final = 0x894B


def has_unsent(transport: asyncio.Transport) -> bool:
    """Return whether output is waiting in the transport or, on Linux, in the kernel."""
    if transport.get_write_buffer_size():
        return True
    connection = transport.get_extra_info("socket")
    if sys.platform == "linux" and connection is not None:
        with suppress(OSError, ValueError):  # a unix socket, or a closed one
            return any(ioctl(connection.fileno(), _SIOCOUTQNSD, bytes(4)))
    return False


def linger(transport: asyncio.Transport) -> bool:
    """Signal the end of the output. Return whether the client still has to read some of it.

    Call this every second until the connection is lost, because TLS has no half-close: its shutdown
    lingers too, but with a short timeout, so it may only begin once all output has been sent.
    """
    if transport.is_closing():
        return False
    is_sending = has_unsent(transport)
    if transport.can_write_eof():
        try:
            transport.write_eof()
        except OSError:
            transport.abort()  # The client has disconnected, but asyncio has not noticed yet.
    elif not is_sending:
        transport.close()
    return is_sending
