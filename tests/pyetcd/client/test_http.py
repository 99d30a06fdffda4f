"""The client's HTTP parser and its asyncio connections."""

import asyncio
import socket
from collections.abc import Iterable
from contextlib import suppress
from random import Random

import pytest

from pyetcd.client.async_stream import Resolver, open_stream
from pyetcd.client.exchange import complete
from pyetcd.client.http import BadAnswer, Connection
from pyetcd.client.transport import Address, split_url
from scripts.harness.processes import wait_for
from tests.pyetcd.client.scripted import Scripted
from tests.support.polling import until

OK = b"HTTP/1.1 200 OK\r\n"
SIZED = OK + b"Content-Length: 7\r\n\r\nab\r\ncde"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n4;x=y\r\nab\r\n\r\n3\r\ncde\r\n0\r\nA: b\r\n\r\n"
UNTIL_CLOSE = OK + b"\r\nab\r\ncde"


def started(pieces: Iterable[bytes | BaseException]) -> Connection[Scripted]:
    connection = Connection(Scripted(pieces), "host")
    complete(connection.request("GET", "/", {}, b""))
    return connection


@pytest.mark.parametrize("response", [SIZED, CHUNKED, UNTIL_CLOSE])
def test_body_is_the_same_wherever_the_response_is_split(response: bytes) -> None:
    for at in range(1, len(response)):
        connection = started([response[:at], response[at:]])
        assert complete(connection.read_all()) == b"ab\r\ncde"
        assert connection.is_usable() == (response is not UNTIL_CLOSE)


@pytest.mark.parametrize("response", [SIZED, CHUNKED, UNTIL_CLOSE])
def test_cancelled_reads_lose_nothing(response: bytes) -> None:
    head, separator, rest = response.partition(b"\r\n\r\n")
    pieces = [step for byte in rest for step in (asyncio.CancelledError(), bytes([byte]))]
    connection = started([head + separator, *pieces])
    body = b""
    for _ in pieces:
        with suppress(asyncio.CancelledError):
            body += complete(connection.read())
    assert body == b"ab\r\ncde"


@pytest.mark.parametrize("response", [SIZED, CHUNKED])
def test_truncated_response_is_an_error(response: bytes) -> None:
    for at in range(len(response)):
        with pytest.raises((BadAnswer, ConnectionResetError)):
            complete(started([response[:at]]).read_all())


@pytest.mark.parametrize(
    "response",
    [
        CHUNKED.replace(b"3\r\ncde", b"2\r\ncde"),
        SIZED.replace(b"7\r\n", b"7\r\nContent-Length: 2\r\n"),
    ],
)
def test_contradictory_sizes_are_an_error_instead_of_a_shorter_body(response: bytes) -> None:
    with pytest.raises(BadAnswer):
        complete(started([response]).read_all())


@pytest.mark.parametrize(
    ("url", "host"),
    [
        ("https://etcd.test", "etcd.test"),
        ("http://etcd.test", "etcd.test"),
        ("http://etcd.test:443", "etcd.test:443"),
        ("http://[fe80::1%25eth0]:2379", "[fe80::1]:2379"),
    ],
)
def test_host_header_omits_the_default_port(url: str, host: str) -> None:
    assert split_url(url, f"{url}/version")[0].host_header == host


def test_connection_with_surplus_bytes_is_not_reused() -> None:
    connection = started([SIZED + SIZED])
    assert complete(connection.read_all()) == b"ab\r\ncde"
    assert not connection.is_usable()


@pytest.mark.parametrize(
    ("fields", "is_reused"),
    [
        (b"Connection: close", False),
        (b"connection: Upgrade,\tCLOSE ,", False),
        (b"Connection: close\r\nConnection: Upgrade", False),
        (b"Connection: Upgrade\r\nConnection: close", False),
        (b"Connection: Upgrade,\r\n close", False),
        (b"Connection: keep-alive, close", False),
        (b"Content-Length: 2", False),
        (b"Connection: keep-alive, Upgrade", True),
        (b"Connection: x-close, closed", True),
        (b"Note: a\r\n Connection: close", True),
        (b"Transfer-Encoding: ,", True),
    ],
)
def test_header_decides_whether_the_connection_is_reused(fields: bytes, is_reused: bool) -> None:
    connection = started([CHUNKED.replace(OK, OK + fields + b"\r\n")])
    assert complete(connection.read_all()) == b"ab\r\ncde"
    assert connection.is_usable() == is_reused


def test_connection_to_an_http_1_0_server_is_not_reused() -> None:
    connection = started([SIZED.replace(b"HTTP/1.1", b"HTTP/1.0")])
    assert complete(connection.read_all()) == b"ab\r\ncde"
    assert not connection.is_usable()


def test_repeated_content_length_is_accepted_if_the_values_agree() -> None:
    connection = started([SIZED.replace(OK, OK + b"Content-Length: 7\r\n")])
    assert complete(connection.read_all()) == b"ab\r\ncde"


@pytest.mark.parametrize(
    ("method", "body", "has_length"), [("GET", b"", False), ("GET", b"x", True), ("PUT", b"", True)]
)
def test_content_length_is_sent_unless_a_get_has_no_body(
    method: str, body: bytes, has_length: bool
) -> None:
    """Some proxies reject a PUT or POST without it, with 411 Length Required."""
    connection = Connection(Scripted([SIZED]), "host")
    complete(connection.request(method, "/", {}, body))
    assert (b"Content-Length: %d\r\n" % len(body) in connection.stream.sent) == has_length


def test_close_option_of_an_interim_response_is_remembered() -> None:
    connection = started([b"HTTP/1.1 100 Continue\r\nConnection: close\r\n\r\n", SIZED])
    complete(connection.read_all())
    assert not connection.is_usable()


def test_unknown_transfer_coding_is_not_returned_as_the_body() -> None:
    with pytest.raises(BadAnswer, match="unsupported Transfer-Encoding 'gzip, chunked'"):
        started([CHUNKED.replace(OK, OK + b"Transfer-Encoding: gzip\r\n")])


def test_response_is_read_even_if_the_server_did_not_read_the_whole_request() -> None:
    class Rejecting(Scripted):
        async def send(self, data: bytes) -> None:
            raise BrokenPipeError

    connection = Connection(Rejecting([SIZED.replace(b"200 OK", b"413 Too Large")]), "host")
    assert complete(connection.request("POST", "/", {}, b"body"))[0] == 413
    complete(connection.read_all())
    assert not connection.is_usable()


def test_damaged_responses_raise_only_the_bad_answer_error() -> None:
    random = Random(1)
    refused = 0
    for _ in range(2000):
        response = bytearray(random.choice([SIZED, CHUNKED]))
        for _ in range(random.randint(1, 3)):
            response[random.randrange(len(response))] = random.choice(b"\r\n:; -_0f9\xb2\xff")
        try:
            complete(started([bytes(response)]).read_all())
        except BadAnswer:
            refused += 1
    assert 0 < refused < 2000


@pytest.mark.asyncio
async def test_close_is_noticed_even_if_the_event_loop_was_blocked() -> None:
    """A write on such a connection would have an unknown outcome, and could not be retried."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        stream = await open_stream(Address(*server.getsockname(), False, ""), None, Resolver())
        accepted, _ = server.accept()
        assert stream.is_idle()
        accepted.close()
        wait_for(lambda: not stream.is_idle(), 10, "the close")
        stream.close()
        await asyncio.sleep(0)


@pytest.mark.asyncio
async def test_stream_that_has_buffered_unsolicited_data_is_not_idle() -> None:
    """The next request would mistake the data, such as a proxy's 408, for its response."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        stream = await open_stream(Address(*server.getsockname(), False, ""), None, Resolver())
        with server.accept()[0] as accepted:
            accepted.sendall(b"x")
            await until(lambda: stream._pieces)
            assert not stream.is_idle()
        stream.close()
        await asyncio.sleep(0)


@pytest.mark.parametrize("token", ["a b", "a\rb", "a\nb"])
def test_request_is_sent_unless_a_header_has_a_line_break(token: str) -> None:
    connection = started([SIZED, SIZED])
    complete(connection.read_all())
    with suppress(ValueError):
        complete(connection.request("PUT", "/", {"A": "b", "Authorization": token}, b""))
    assert connection.has_sent == (token.encode() in connection.stream.sent) == (token == "a b")


@pytest.mark.parametrize("headers", [{}, {"Expect": "100-continue"}])
@pytest.mark.parametrize("error", [TimeoutError, BrokenPipeError])
def test_request_counts_as_sent_even_if_sending_its_body_fails(headers, error) -> None:
    class Failing(Scripted):
        async def send(self, data: bytes) -> None:
            if data.endswith(b"body"):
                raise error

    connection = Connection(Failing([b"HTTP/1.1 100 Continue\r\n\r\n"] * len(headers)), "host")
    with pytest.raises((error, ConnectionResetError)):
        complete(connection.request("PUT", "/", headers, b"body"))
    assert connection.has_sent
