"""Passes bytes between standard input and output and one TCP connection at a time.

A machine runs this file with whichever Python it has, so it uses only the standard library. Unlike
SSH's port forwarding, which servers often forbid, it needs no more than the other steps.
"""

import base64
import json
import socket
import sys

CONNECT_SECONDS = 3.0
# Longer than a member waits for a linearizable read by default
RESPONSE_SECONDS = 10.0


class Socket:
    """A connection from the machine that runs this code. Methods raise OSError."""

    def __init__(self) -> None:
        self._socket = socket.socket()

    def connect(self, host: str, port: int) -> None:
        self.close()
        self._socket = socket.create_connection((host, port), CONNECT_SECONDS)
        self._socket.settimeout(RESPONSE_SECONDS)

    def exchange(self, data: bytes) -> bytes:
        """Send any data, and return the next bytes that arrive, or b"" at the end."""
        self._socket.sendall(data)
        return self._socket.recv(1 << 16)

    def close(self) -> None:
        self._socket.close()


def _serve() -> None:
    """Respond to each line, which has a method's name and its arguments, with one line."""
    connection = Socket()
    for line in sys.stdin:
        (method, *arguments), data, problem = json.loads(line), b"", ""
        is_refused = False
        try:
            if method == "exchange":
                data = connection.exchange(base64.b64decode(arguments[0]))
            else:
                getattr(connection, method)(*arguments)
        except OSError as error:
            problem = error.strerror or str(error)
            is_refused = isinstance(error, ConnectionRefusedError)
        sys.stdout.write(json.dumps([base64.b64encode(data).decode(), problem, is_refused]) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    _serve()
