"""Requests in any shape and any number of reads, limits and timeouts."""

import contextlib
import itertools

import httptools
import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from pyetcd.http.pipeline import Limits
from pyetcd.http.request import Request
from pyetcd.http.request_head import LINE_BYTES, MAX_HEADERS, Headers
from tests.support.executed_lines import counts_lines, lines_of
from tests.support.http import Wire, answer_with, never, request

HOST = b"Host: x\r\n"


def echo(got: Request) -> None:
    """Answer with the parsed request."""
    headers = b"".join(b"%b=%b;" % (n, got.header(n) or b"") for n, _ in got.headers)
    got.respond(200, b"", b"|".join((got.method, got.path, got.query, headers, got.body)))


def parsed(*parts: bytes) -> list[bytes]:
    """Return the requests that a handler receives."""
    wire = Wire(echo).send(*parts)
    assert not wire.crashes, wire.crashes
    return [response.body for response in wire.responses()]


def refused(data: bytes, limits: Limits | None = None, *more: bytes) -> tuple[int, bytes]:
    """Return the status and the text for a request that never reaches a handler."""
    wire = Wire(never, limits).send(data, *more)
    assert not wire.crashes, wire.crashes
    response = wire.response()
    assert response.header("Connection") == "close"
    assert response.header("Content-Type") == "text/plain; charset=utf-8"
    assert wire.transport.eof_sent, "the client must be able to read the answer"
    wire.send(b"GET / HTTP/1.1\r\n\r\n").send_eof()
    assert wire.lost
    return response.status, response.body


REQUESTS = [
    request("GET", "/a?b=c"),
    request("PUT", "/k", b"value=1", ["Content-Type: application/x-www-form-urlencoded"]),
    request("PUT", "/k", headers=["Content-Length: 0"]),
    b"POST /c HTTP/1.1\r\n" + HOST + b"Transfer-Encoding: Chunked\r\n\r\n"
    b"3\r\nabc\r\nA;x=y\r\n0123456789\r\n0\r\nHost: trailer\r\n\r\n",
    b"\r\n\r\nHEAD /v2/keys/%C3%A9%20 HTTP/1.1\r\n" + HOST + b"\r\n",
    request("GET", "http://h/abs?x"),
    request("GET", "http://h"),
    request("OPTIONS", "*"),
    request("PUT", "/u", b"body", ["Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c"]),
    request("GET", "/k", headers=["Connection: keep-alive", "Empty:", "X:  blanks  "]),
    request("PUT", "/e", b"body", ["Expect: 100-continue"]),
    request("GET", "/k", version="1.0", headers=["Connection: keep-alive"]),
    request("GET", "/é?ü=ö"),
    request("FOO", "/k", b"body"),
    request("get", "/é"),
    b"\r\n" + request("PROPFINDER", "/k"),
    request("GET", "http://h/é"),
    request("PUT", "/e", headers=["Transfer-Encoding: chunked"])
    + b'0000000000000004 ; a="b c"\r\nbody\r\n0 \r\n\r\n',
]
CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"


@pytest.mark.parametrize(
    ("data", "understood"),
    [
        (REQUESTS[0], b"GET|/a|b=c|host=x;|"),
        (REQUESTS[2], b"PUT|/k||content-length=0;host=x;|"),
        (REQUESTS[3], b"POST|/c||host=x;transfer-encoding=Chunked;|abc0123456789"),
        (REQUESTS[5], b"GET|/abs|x|host=x;|"),
        (REQUESTS[6], b"GET|/||host=x;|"),
        (REQUESTS[7], b"OPTIONS|*||host=x;|"),
        (
            REQUESTS[8],
            b"PUT|/u||connection=Upgrade, HTTP2-Settings;upgrade=h2c;host=x;content-length=4;|body",
        ),
        (REQUESTS[9], b"GET|/k||connection=keep-alive;empty=;x=blanks;host=x;|"),
        (REQUESTS[11], b"GET|/k||connection=keep-alive;|"),
        (REQUESTS[12], "GET|/é|%C3%BC=%C3%B6|host=x;|".encode()),
        (REQUESTS[13], b"FOO|/k||host=x;content-length=4;|body"),
        (REQUESTS[14], "get|/é||host=x;|".encode()),
        (REQUESTS[15], b"PROPFINDER|/k||host=x;|"),
        (REQUESTS[16], "GET|/é||host=x;|".encode()),
        (REQUESTS[17], b"PUT|/e||transfer-encoding=chunked;host=x;|body"),
    ],
)
def test_valid_request_reaches_handler(data: bytes, understood: bytes) -> None:
    assert parsed(data) == [understood]


MALFORMED = [
    b"nonsense\r\n\r\n",
    b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
    b"GET /\r\n\r\n",
    b"GET / HTTP/1.1\nHost: x\n\n",
    b"GET / HTTP/1.1\r\nHost: x\r\n\n",
    b"GET / HTTP/1.1\r\nHost: x\nA: b\r\n\r\n",
    b"GET / HTTP/1.1\r\nHost: x\rA: b\r\n\r\n",
    b"GET /a b HTTP/1.1\r\nHost: x\r\n\r\n",
    b"GET  HTTP/1.1\r\nHost: x\r\n\r\n",
    b"GET /a\x01 HTTP/1.1\r\nHost: x\r\n\r\n",
    "GÉT / HTTP/1.1\r\n\r\n".encode(),
    "GET /é\x01 HTTP/1.1\r\n\r\n".encode(),
    request("GET", "*"),
    request("GET", "/%zz"),
    request("GET", "/a%"),
    request("GET", "http://h/%"),
    request(headers=["Host: y"]),
    request(headers=["A : b"]),
    request(headers=[": b"]),
    request(headers=["A: b\r\n folded"]),
    request(headers=["A: b\0"]),
    request("PUT", headers=["Content-Length: 1", "Content-Length: 1"]) + b"a",
    request("PUT", headers=["Content-Length: 1", "Content-Length: 2"]) + b"a",
    request("PUT", headers=["Content-Length: 1, 1"]) + b"a",
    request("PUT", headers=["Content-Length: +1"]) + b"a",
    request("PUT", headers=["Content-Length: 99999999999999999999"]) + b"a",
    request("PUT", headers=["Content-Length: 5", "Transfer-Encoding: chunked"]) + b"0\r\n\r\n",
    request("PUT", headers=["Transfer-Encoding: chunked", "Content-Length: 5"]) + b"0\r\n\r\n",
    request("PUT", headers=["Transfer-Encoding: chunked"] * 2) + b"0\r\n\r\n",
    request("PUT", headers=["Transfer-Encoding: chunked"], version="1.0") + b"0\r\n\r\n",
    request("PUT", headers=["Transfer-Encoding: chunked"]) + b"x\r\n",
    request("PUT", headers=["Transfer-Encoding: chunked"]) + b"0x0\r\n",
    request("PUT", headers=["Transfer-Encoding: chunked"]) + b"1\r\nab\r\n",
    request("PUT", headers=["Transfer-Encoding: chunked"]) + b"1\na\r\n0\r\n\r\n",
    request("PUT", headers=["Transfer-Encoding: chunked"]) + b"1;\ra\r\na\r\n0\r\n\r\n",
    request("PUT", headers=["Transfer-Encoding: chunked"]) + b"1;" + b"x" * 5000,
]


def answers(parts: list[bytes]) -> tuple[bytes, bool]:
    """Return the answers to data in several reads, and whether the connection is closed."""
    wire = Wire(echo).send(*parts)
    assert not wire.crashes, wire.crashes
    return wire.sent.replace(CONTINUE, b""), wire.lost or wire.transport.eof_sent


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("data", REQUESTS + MALFORMED)
def test_responses_are_the_same_wherever_the_input_is_split(data: bytes) -> None:
    data = request("PUT", "/first", b"body") + data + request("GET", "/last")
    whole = answers([data])
    assert answers([data[i : i + 1] for i in range(len(data))]) == whole
    for cut in range(1, len(data)):
        assert answers([data[:cut], data[cut:]]) == whole, cut


@pytest.mark.slow
@pytest.mark.every_build
@given(
    st.lists(st.sampled_from(REQUESTS * 3 + MALFORMED), min_size=1, max_size=4),
    st.lists(st.integers(1, 400), max_size=6),
)
@settings(max_examples=150, deadline=None)
def test_responses_are_the_same_with_many_input_splits(
    requests: list[bytes], cuts: list[int]
) -> None:
    data = b"".join(requests)
    points = sorted({0, *(cut for cut in cuts if cut < len(data)), len(data)})
    assert answers([data[a:b] for a, b in itertools.pairwise(points)]) == answers([data])


class Llhttp:
    """Requests as Node.js parses them: (method, target, headers, body)."""

    def __init__(self, data: bytes) -> None:
        self.requests: list[tuple[bytes, bytes, list[tuple[bytes, bytes]], bytes]] = []
        self._target, self._body = b"", b""
        self._headers: list[tuple[bytes, bytes]] = []
        self._parser = httptools.HttpRequestParser(self)
        with contextlib.suppress(httptools.HttpParserError, httptools.HttpParserUpgrade):
            self._parser.feed_data(data)

    def on_message_begin(self) -> None:
        self._target, self._headers, self._body = b"", [], b""

    def on_url(self, part: bytes) -> None:
        self._target += part

    def on_header(self, name: bytes, value: bytes) -> None:
        self._headers.append((name.lower(), value.rstrip(b" ")))

    def on_body(self, part: bytes) -> None:
        self._body += part

    def on_message_complete(self) -> None:
        got = (self._parser.get_method(), self._target, self._headers, self._body)
        self.requests.append(got)


LLHTTP_METHODS = (b"GET", b"HEAD", b"PUT", b"POST", b"DELETE", b"OPTIONS")
DAMAGE = [b"", b"\r", b"\n", b"\r\n", b" ", b"\t", b":", b",", b"0", b"1", b"\0", b";"]


@pytest.mark.slow
@pytest.mark.every_build
@given(
    st.sampled_from(
        [raw for raw in REQUESTS + MALFORMED if raw.isascii() and b"pgrade" not in raw]
    ),
    st.lists(
        st.tuples(st.integers(0, 200), st.integers(0, 2), st.sampled_from(DAMAGE)), max_size=3
    ),
)
@settings(max_examples=300, deadline=None)
def test_llhttp_parses_each_accepted_request_identically(
    data: bytes, damages: list[tuple[int, int, bytes]]
) -> None:
    """If two servers in a row disagree, one request can smuggle another past the first server."""
    for position, length, damage in damages:
        data = data[:position] + damage + data[position + length :]
    data += request("GET", "/last")
    read = Llhttp(data).requests
    seen: list[Request] = []

    def look(got: Request) -> None:
        seen.append(got)
        got.respond(200)

    Wire(look).send(data)
    for index, got in enumerate(seen):
        if got.method not in LLHTTP_METHODS or index == len(read):
            break  # llhttp refuses it, for example because of blanks behind the size of a chunk.
        method, target, headers, body = read[index]
        assert (method, target, body) == (got.method, got.target, got.body)
        assert tuple(headers[: len(got.headers)]) == got.headers  # trailers follow


@pytest.mark.slow
@pytest.mark.every_build
@given(st.lists(st.binary(max_size=60) | st.sampled_from(REQUESTS), max_size=6))
@settings(max_examples=150, deadline=None)
def test_random_input_never_raises_and_eventually_times_out(parts: list[bytes]) -> None:
    # Hypothesis finds the preface of HTTP/2 in the sources, and that protocol has its own tests.
    assume(b"PRI * HTTP/2.0" not in b"".join(parts))
    limits = Limits(idle_seconds=3, head_seconds=3, body_seconds=3, linger_seconds=3)
    wire = Wire(echo, limits).send(*parts)
    assert not wire.crashes, wire.crashes
    wire.pass_seconds(4)
    assert wire.lost
    assert wire.listener.connections == 0


@pytest.mark.slow
@pytest.mark.every_build
@given(st.sampled_from(REQUESTS), st.integers(0, 200), st.binary(max_size=4))
@settings(max_examples=150, deadline=None)
def test_damaged_request_never_raises(data: bytes, position: int, damage: bytes) -> None:
    wire = Wire(echo)
    for part in (data[:position], damage, data[position + len(damage) :]):
        wire.send(part)
    assert not wire.crashes, wire.crashes
    wire.send_eof()
    assert wire.lost


@pytest.mark.parametrize("data", MALFORMED)
def test_malformed_request_is_refused(data: bytes) -> None:
    assert refused(data) == (400, b"400 Bad Request")


@pytest.mark.parametrize(
    ("data", "status", "text"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", 400, b"400 Bad Request: missing required Host header"),
        *(
            (line + b"\r\nHost: x\r\n\r\n", 505, b"505 HTTP Version Not Supported")
            for line in (b"GET / HTTP/2.0", b"GET / HTTP/1.2", b"GET / HTTP/0.9", b"PRI * HTTP/2.0")
        ),
        *((request("CONNECT", to), 405, b"405 Method Not Allowed") for to in ("h:1", "/v2")),
        (request(headers=["Transfer-Encoding: gzip"]), 501, b"501 Not Implemented"),
        (request(headers=["Transfer-Encoding: gzip, chunked"]), 501, b"501 Not Implemented"),
        (request(headers=["Expect: much"]), 417, b"417 Expectation Failed"),
    ],
)
def test_unsupported_request_is_refused(data: bytes, status: int, text: bytes) -> None:
    assert refused(data) == (status, text)


def test_oversized_request_line_is_rejected() -> None:
    line = b"GET /" + b"x" * LINE_BYTES
    assert refused(line)[0] == 431
    assert refused(line + b" HTTP/1.1\r\nHost: x\r\n\r\n")[0] == 431


def test_too_many_headers_are_refused() -> None:
    assert refused(request(headers=["a:"] * (MAX_HEADERS + 1)))[0] == 431


def test_oversized_head_is_rejected() -> None:
    limits = Limits(head_bytes=100)
    assert refused(b"GET / HTTP/1.1\r\nA: ", limits, b"x" * 101) == (
        431,
        b"431 Request Header Fields Too Large",
    )


def test_head_limit_does_not_count_body_in_same_read() -> None:
    limits = Limits(head_bytes=100)
    data = request("PUT", "/", b"x" * 500)
    assert Wire(echo, limits).send(data[:20], data[20:]).response().status == 200


@pytest.mark.parametrize("headers", [["Content-Length: 11"], ["Transfer-Encoding: chunked"]])
def test_oversized_body_is_rejected(headers: list[str]) -> None:
    body = b"x" * 11 if "Content" in headers[0] else b"b\r\n" + b"x" * 11 + b"\r\n0\r\n\r\n"
    limits = Limits(body_bytes=10)
    assert refused(request("PUT", headers=headers) + body, limits)[0] == 413
    parts = [body[i : i + 1] for i in range(len(body))]
    assert refused(request("PUT", headers=headers), limits, *parts)[0] == 413


def test_body_of_maximum_length_is_accepted() -> None:
    data = request("PUT", "/", b"0123456789")
    wire = Wire(echo, Limits(body_bytes=10)).send(*(data[i : i + 1] for i in range(len(data))))
    assert wire.response().body.endswith(b"|0123456789")


def test_body_limit_applies_per_request() -> None:
    data = request("PUT", "/", b"0123456789")
    wire = Wire(echo, Limits(body_bytes=10)).send(data, data, data[:-1], data[-1:])
    assert [response.status for response in wire.responses()] == [200] * 3


def test_malformed_trailer_is_refused() -> None:
    head = request("PUT", headers=["Transfer-Encoding: chunked"])
    assert refused(head + b"0\r\nGET /next HTTP/1.1\r\n\r\n")[0] == 400


def test_endless_trailers_are_refused() -> None:
    head = request("PUT", headers=["Transfer-Encoding: chunked"])
    trailers = [b"T: %b\r\n" % (b"x" * 4000)] * 20
    assert refused(head + b"1\r\na\r\n0\r\n", None, *trailers)[0] == 413


def test_expect_gets_100_continue_before_the_body() -> None:
    wire = Wire(echo)
    data = request("PUT", "/", b"body", ["Expect: 100-Continue"])
    wire.send(data[:-4])
    assert wire.sent == b"HTTP/1.1 100 Continue\r\n\r\n"
    assert wire.send(b"body").response().body.endswith(b"|body")


def test_expect_with_a_chunked_body_gets_100_continue() -> None:
    wire = Wire(echo).send(
        request("PUT", headers=["Expect: 100-continue", "Transfer-Encoding: chunked"])
    )
    assert wire.sent == b"HTTP/1.1 100 Continue\r\n\r\n"


def test_expect_without_body_is_ignored() -> None:
    wire = Wire(echo).send(request("GET", headers=["Expect: 100-continue"]))
    assert wire.sent.startswith(b"HTTP/1.1 200")


def test_expect_is_ignored_in_http10() -> None:
    data = request("PUT", "/", b"b", ["Expect: 100-continue"], version="1.0")
    assert Wire(echo).send(data).sent.startswith(b"HTTP/1.0 200")


def test_expect_with_an_oversized_body_is_rejected() -> None:
    data = request("PUT", headers=["Expect: 100-continue", "Content-Length: 11"])
    assert refused(data, Limits(body_bytes=10))[0] == 413


def test_expect_waits_for_earlier_responses() -> None:
    kept: list[Request] = []
    wire = Wire(kept.append)
    wire.send(request("PUT", "/1", b"b"), request("PUT", "/2", b"c", ["Expect: 100-continue"])[:-1])
    assert wire.sent == b""
    kept[0].respond(200)
    assert wire.sent.endswith(b"\r\n\r\nHTTP/1.1 100 Continue\r\n\r\n")


def test_expect_is_ignored_if_body_arrives_first() -> None:
    kept: list[Request] = []
    wire = Wire(kept.append)
    wire.send(request("PUT", "/1", b"b"), request("PUT", "/2", b"c", ["Expect: 100-continue"]))
    kept[0].respond(200)
    kept[1].respond(200)
    assert b"100 Continue" not in wire.sent


@pytest.mark.parametrize("headers", [["Connection: close"], ["Connection: foo, Close"]])
def test_data_after_request_with_close_is_ignored(headers: list[str]) -> None:
    wire = Wire(echo).send(request(headers=headers) + request() + b"\0nonsense", b"more")
    assert wire.response().header("Connection") == "close"
    assert wire.lost


def test_data_after_connection_close_is_ignored_while_the_response_is_pending() -> None:
    kept: list[Request] = []
    wire = Wire(kept.append)
    wire.send(request("PUT", "/", headers=["Connection: close"]) + request(), request())
    kept[0].respond(200)
    wire.settle()
    assert wire.response().status == 200
    assert wire.lost
    assert not wire.transport.eof_sent


def test_http10_connection_with_keep_alive_is_reused() -> None:
    data = request(version="1.0", headers=["Connection: keep-alive"])
    wire = Wire(echo).send(data, data)
    assert [r.status for r in wire.responses()] == [200, 200]
    assert not wire.lost


def test_upgrade_with_close_closes_connection() -> None:
    data = request("PUT", "/", b"b", ["Connection: upgrade, close", "Upgrade: h2c"])
    wire = Wire(echo).send(data + request())
    assert wire.response().body.endswith(b"|b")
    assert wire.lost


def test_connection_header_may_repeat() -> None:
    data = request(headers=["Connection: a", "Connection: keep-alive"])
    assert Wire(echo).send(data).response().status == 200


def test_rejection_waits_for_earlier_responses() -> None:
    kept: list[Request] = []
    wire = Wire(kept.append).send(request("PUT", "/", b"b"), b"nonsense\r\n\r\n")
    wire.pass_seconds(100)
    assert wire.sent == b""
    kept[0].respond(200)
    assert [r.status for r in wire.responses()] == [200, 400]


def test_refusal_over_tls_closes_at_once() -> None:
    """TLS transports cannot close one side only."""
    wire = Wire(never, tls=True)
    wire.transport.half_closes = False
    wire.send(b"nonsense\r\n\r\n")
    assert (wire.response().status, wire.lost) == (400, True)


@pytest.mark.parametrize(
    ("parts", "seconds"),
    [
        ([], 5),
        ([request()], 20),
        ([b"GET"], 5),
        ([request(), b"GET"], 5),
        ([request()[:-1]], 5),
        ([b"FOO /"], 5),
        (["GET /é".encode()], 5),
        ([request("PUT", "/", b"body")[:-1]], 10),
        ([b"nonsense\r\n\r\n"], 2),
    ],
)
def test_client_is_dropped_after_timeout(parts: list[bytes], seconds: int) -> None:
    limits = Limits(idle_seconds=20, head_seconds=5, body_seconds=10, linger_seconds=2)
    wire = Wire(answer_with(200), limits).send(*parts)
    wire.pass_seconds(seconds)
    assert not wire.lost
    wire.pass_seconds(1)
    assert wire.lost


def test_head_timeout_is_not_extended_by_more_data() -> None:
    wire = Wire(never, Limits(head_seconds=5))
    for byte in request()[:12]:
        wire.send(bytes((byte,))).pass_seconds(1)
    assert wire.lost


@pytest.mark.parametrize("cut", [9, -2], ids=["head", "body"])
def test_each_request_on_a_connection_gets_the_full_timeout(cut: int) -> None:
    wire = Wire(answer_with(200), Limits(head_seconds=5, body_seconds=5))
    data = request("PUT", "/", b"body")
    for _ in range(3):
        wire.send(data[:cut]).pass_seconds(5).send(data[cut:])
    assert [response.status for response in wire.responses()] == [200] * 3


def test_waiting_request_has_no_timeout() -> None:
    kept: list[Request] = []
    wire = Wire(kept.append).send(request()).pass_seconds(1000)
    kept[0].respond(200)
    assert wire.response().status == 200


def test_idle_timeout_starts_after_the_last_response() -> None:
    wire = Wire(answer_with(200), Limits(idle_seconds=5))
    for _ in range(5):
        wire.send(request()).pass_seconds(4)
    assert not wire.lost


def test_date_is_updated_every_second() -> None:
    wire = Wire(answer_with(200)).send(request()).pass_seconds(2).send(request())
    dates = [response.header("Date") for response in wire.responses()]
    assert dates == ["Thu, 01 Jan 1970 00:00:00 GMT", "Thu, 01 Jan 1970 00:00:02 GMT"]


def test_tokens_of_all_connection_headers_are_combined():
    fields = ((b"connection", b"a,b"), (b"connection", b"c"))
    assert Headers(fields).connection == {b"a", b"b", b"c"}


@counts_lines
def test_earlier_connection_headers_are_not_read_again_for_each_one():
    fields = tuple((b"connection", b"%x" % number) for number in range(1000))
    assert lines_of(lambda: Headers(fields)) < 20 * lines_of(lambda: Headers(fields[:100]))
