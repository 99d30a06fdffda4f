"""The connections of commands that need no event loop."""

import errno

import pytest

from pyetcd.client.exchange import BlockingTransport, complete
from pyetcd.client.http import Connection
from tests.pyetcd.client.scripted import Scripted


def failing(error: OSError) -> Connection:
    connection = Connection(Scripted([b"HTTP/1.1 200 OK\r\n\r\nfirst", error]), "host")
    complete(connection.request("GET", "/", {}, b""))
    return connection


def test_stream_closes_when_tcp_detects_a_dead_server() -> None:
    """Then a watch continues at another member. Only the end of the command's time is an error."""
    transport = BlockingTransport(lambda: None, connect_seconds=1, total_seconds=0)
    pieces = failing(TimeoutError(errno.ETIMEDOUT, "Connection timed out"))
    assert [complete(transport._next(pieces)) for _ in range(2)] == [b"first", b""]
    pieces = failing(TimeoutError("timed out"))
    complete(transport._next(pieces))
    with pytest.raises(TimeoutError):
        complete(transport._next(pieces))
