"""Requests that withhold their body until the server asks for it."""

import pytest

from pyetcd.client.exchange import complete
from pyetcd.client.http import Connection
from tests.pyetcd.client.scripted import Scripted

CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
REJECTED = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 2\r\n\r\nno"


@pytest.mark.parametrize("is_sent", [True, False])
def test_connection_is_reused_only_if_the_body_was_sent(is_sent: bool) -> None:
    """Otherwise, the server would read the next request as that body."""
    connection = Connection(Scripted([CONTINUE + REJECTED if is_sent else REJECTED]), "host")
    complete(connection.request("POST", "/", {"Expect": "100-continue"}, b"body"))
    assert complete(connection.read_all()) == b"no"
    assert connection.stream.sent.endswith(b"body") == is_sent
    assert connection.is_usable() == is_sent
