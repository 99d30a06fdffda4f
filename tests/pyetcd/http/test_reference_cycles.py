"""A closed connection leaves no reference cycle.

The garbage collector of a member looks at old objects so rarely that cycles would be a leak.
"""

import gc

import pytest

from pyetcd.http import Request
from pyetcd.http.http2 import Http2Connection
from pyetcd.http.protocol import Connection
from pyetcd.protocol.framing.frames import PREFACE
from tests.pyetcd.http.echo import Application
from tests.support.http import Wire, request
from tests.support.http2 import OneConnection, head

pytestmark = pytest.mark.usefixtures("collector_off")


def connections() -> int:
    """Return the number of connections in memory."""
    return sum(isinstance(thing, Connection | Http2Connection) for thing in gc.get_objects())


def wait_for_ever(request: Request) -> None:
    """Start an answer that never ends."""
    request.start_stream(200, on_disconnect=lambda: None)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        request(),
        request("PUT", "/", b"value=x"),
        b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nvalu",
        b"GET / HTTP/1.1\r\n\r\n",
        b"\xff\xfe\r\n\r\n",
        b"PUT / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nx",
        "GET /é HTTP/1.1\r\nHost: x\r\n\r\n".encode(),
        request("FOO"),
        request(headers=["Connection: upgrade", "Upgrade: h2c"]),
    ],
)
@pytest.mark.parametrize("handler", [wait_for_ever, lambda request: request.respond(200)])
def test_lost_connection_leaves_no_reference_cycle(handler, data):
    wire = Wire(handler)
    wire.send(data)
    if not wire.lost:
        wire.disconnect()
    # Remove the references of the test itself.
    wire.transport.protocol = None
    del wire.protocol
    assert connections() == 0


@pytest.mark.parametrize("data", [b"", head(1), head(1, end=False), head(1, b"\xff"), b"x"])
def test_lost_http2_connection_leaves_no_reference_cycle(data):
    server = OneConnection(Application().open)
    server.receive(PREFACE + data)
    server.connection.connection_lost(None)
    # Remove the references of the test itself.
    server.transport.protocol = None
    del server
    assert connections() == 0
