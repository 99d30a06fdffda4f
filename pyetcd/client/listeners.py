"""Tells that a port may have closed, without connections that its server would have to log."""

from contextlib import suppress
from typing import Final

_LISTEN: Final = b"0A"
# The kernel lists the listening sockets first, and produces only as many lines as are read.
_BUFFER_BYTES: Final = 256


def listening_sockets() -> set[tuple[int, bytes]]:
    """Return the port and inode of each listening TCP socket. Only Linux reveals them."""
    found = set()
    for name in "tcp", "tcp6":
        with suppress(OSError), open(f"/proc/self/net/{name}", "rb", _BUFFER_BYTES) as table:
            table.readline()
            for fields in map(bytes.split, table):
                if fields[3] != _LISTEN:
                    break
                found.add((int(fields[1].rpartition(b":")[2], 16), fields[9]))
    return found
