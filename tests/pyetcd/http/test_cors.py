"""Cross-origin requests, and the whitelist of host names."""

from itertools import product

import pytest

from pyetcd.http import Route, Router, chunk, cors
from tests.support.http import Wire, answer_with, request

A, B = "http://a.example:8080", "http://b.example:8080"
ALLOWED = {
    "Access-Control-Allow-Methods": "POST, GET, OPTIONS, PUT, DELETE",
    "Access-Control-Allow-Headers": "accept, content-type, authorization",
}
HEAD = b"X-Own: 1\r\n"


def wrap(handler, *origins, hosts=(), members=()):
    """Wrap a handler as a member does."""
    return cors.wrap(handler, frozenset(origins), frozenset(hosts), lambda: members)


def ask(origins, *headers, handler=None, method="GET"):
    """Send a request with these headers through the wrapped handler; return the response."""
    wrapped = wrap(handler or answer_with(201, b"body", HEAD), *origins)
    return Wire(wrapped).send(request(method, "/", b"", headers)).response(method)


def allowance(response):
    """Return the CORS headers of an answer."""
    return {name: value for name, value in response.headers if name.startswith("Access-")}


@pytest.mark.parametrize("origin", [A, B])
def test_response_echoes_an_allowed_origin(origin):
    response = ask([A, B], f"Origin: {origin}")
    assert allowance(response) == {**ALLOWED, "Access-Control-Allow-Origin": origin}
    assert (response.status, response.body, response.header("X-Own")) == (201, b"body", "1")


@pytest.mark.parametrize(
    "headers", [(), ("Origin: http://c.example",), (f"Origin: {A}/",), ("Origin: *",)]
)
def test_response_to_other_origin_has_no_cors_headers(headers):
    response = ask([A], *headers)
    assert allowance(response) == {}
    assert (response.status, response.body, response.header("X-Own")) == (201, b"body", "1")


@pytest.mark.parametrize("headers", [(), (f"Origin: {A}",)])
def test_wildcard_allows_all_origins(headers):
    response = ask(["*", A], *headers)
    assert allowance(response) == {**ALLOWED, "Access-Control-Allow-Origin": "*"}


def test_errors_have_cors_headers():
    response = ask(["*"], handler=Router([]))
    assert (response.status, len(allowance(response))) == (404, 3)


def test_streams_have_cors_headers():
    streams, gone = [], []

    def watch(watched):
        on_gone = lambda: gone.append(True)  # noqa: E731
        streams.append(watched.start_stream(200, HEAD, on_gone))

    wire = Wire(wrap(watch, A))
    wire.send(request("GET", "/", b"", [f"Origin: {A}"]))
    streams[0].write_chunk(chunk(b"event"))
    response = wire.response()
    assert (response.header("X-Own"), response.chunks) == ("1", [b"event"])
    assert len(allowance(response)) == 3
    wire.disconnect()
    assert gone == [True]


@pytest.mark.parametrize("path", ["/a", "/", "/no/such"])
def test_options_request_succeeds_on_any_path(path):
    routes = cors.allow_options([Route(b"/a", {None: answer_with(201)})])
    response = Wire(Router(routes)).send(request("OPTIONS", path)).response("OPTIONS")
    assert (response.status, response.body, response.header("Content-Type")) == (200, b"", None)


@pytest.mark.parametrize(
    ("origins", "origin", "status"),
    [
        ([], "http://evil.example", 403),
        ([A], B, 403),
        ([], "null", 403),
        ([], "http://x.evil.example", 403),
        ([], "http://[", 403),
        ([A], A, 201),
        (["*"], B, 201),
    ],
)
@pytest.mark.parametrize("method", ["POST", "PUT", "DELETE"])
def test_cross_origin_writes_are_rejected(origins, origin, status, method):
    """Browsers send forms to any server."""
    assert ask(origins, f"Origin: {origin}", method=method).status == status


def write(host, origin, *, tls=False, hosts=(), members=()):
    """Send a write of a page to a host name; return the response."""
    wrapped = wrap(answer_with(201), hosts=hosts, members=members)
    head = f"POST / HTTP/1.1\r\nHost: {host}\r\nOrigin: {origin}\r\nContent-Length: 0\r\n\r\n"
    return Wire(wrapped, tls=tls).send(head.encode()).response()


@pytest.mark.parametrize(
    "host", ["localhost:1", "LOCALHOST:1", "127.0.0.1:1", "10.0.0.1:1", "[::1]:1"]
)
def test_same_origin_page_can_write_through_an_ip_address_or_localhost(host):
    assert write(host, f"http://{host}").status == 201
    assert write(host, "http://localhost:2").status == 403


def test_page_can_write_through_a_host_name_only_if_the_server_knows_it():
    """After DNS rebinding, the name of a foreign page leads to this server."""
    host, origin = "evil.example:2379", "http://evil.example:2379"
    refused = write(host, origin, members=["http://etcd.example:2379"])
    assert (refused.status, refused.body[-32:]) == (403, f"--cors={origin}\n".encode())
    assert write(host, origin, tls=True).status == 201
    assert write(host, origin, hosts=["*", "evil.example"]).status == 201
    assert write(host, origin, members=["http://evil.example:1"]).status == 201


@pytest.mark.parametrize(
    ("member", "origin"),
    [
        ("http://infra1:2379", "http://infra1:2379"),
        ("https://infra1:443", "https://infra1"),
        ("http://127.0.0.1:2379", "http://localhost:2379"),
    ],
)
def test_pages_of_other_members_may_read_and_write(member, origin):
    response = write("infra0:2379", origin, members=[member])
    assert (response.status, allowance(response)["Access-Control-Allow-Origin"]) == (201, origin)


@pytest.mark.parametrize("method", ["GET", "HEAD", "OPTIONS"])
def test_cross_origin_reads_are_served(method):
    """The browser hides the answer from the page."""
    assert ask([], "Origin: http://evil.example", method=method).status == 201


@pytest.mark.parametrize(
    ("host", "status"),
    [
        ("Good.example:2379", 201),
        ("good.example", 201),
        ("[::1]:2379", 201),
        ("evil.example:2379", 421),
        ("good.example.evil", 421),
        ("", 421),
    ],
)
def test_host_name_must_be_in_whitelist(host, status):
    """Otherwise DNS rebinding gives a page full access."""
    wrapped = wrap(answer_with(201), hosts=["good.example", "::1"])
    data = f"GET / HTTP/1.1\r\nHost: {host}\r\n\r\n".encode()
    assert Wire(wrapped).send(data).response().status == status
    assert Wire(wrapped, tls=True).send(data).response().status == 201
    assert Wire(wrap(answer_with(201), hosts=["*"])).send(data).response().status == 201


@pytest.mark.parametrize(
    ("host", "settings", "status"),
    [
        ("foreign.example:2379", {}, 403),
        ("foreign.example:2379", {"hosts": frozenset({"*"})}, 403),
        ("etcd.example", {"origins": frozenset({"https://etcd.example"})}, 200),
        ("etcd.example:2379", {"member_urls": lambda: ["http://etcd.example:2379"]}, 200),
        ("etcd.example", {"hosts": frozenset({"etcd.example"})}, 200),
        ("LOCALHOST:2379", {}, 200),
        ("10.0.0.1:2379", {}, 200),
        ("[fd00::1]:2379", {}, 200),
    ],
)
def test_browser_needs_a_known_host_name(host, settings, status):
    """After DNS rebinding, the GET of a foreign page has that page's host name and no Origin."""
    defaults = {"origins": frozenset(), "hosts": frozenset()}
    handler = cors.wrap(answer_with(200), **defaults | settings)
    sent = request("GET", "/", headers=[f"Host: {host}", "Accept-Language: en"], version="1.0")
    assert Wire(handler).send(sent).response().status == status


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        (["User-Agent: Mozilla/5.0 (X11) AppleWebKit/537.36 Chrome/140"], 403),
        (["User-Agent: node", "Accept-Language: *"], 403),
        (["User-Agent: curl", "Accept-Language:"], 403),
        (["Accept-Language: en", "Sec-Fetch-Mode: cors", "Sec-Fetch-Site: same-origin"], 403),
        (["User-Agent: node", "Accept-Language: *", "Sec-Fetch-Mode: cors"], 200),
        (["User-Agent: Mozilla/5.0 (Windows NT 10.0) WindowsPowerShell/5.1"], 200),
        (["User-Agent: Go-http-client/1.1", "Accept-Encoding: gzip"], 200),
        ([], 200),
    ],
)
def test_programs_may_use_any_host_name_but_a_page_cannot_pose_as_one(headers, status):
    sent = request("GET", "/v2/keys", headers=["Host: etcd:2379", *headers], version="1.0")
    assert Wire(wrap(answer_with(200))).send(sent).response().status == status


@pytest.mark.sampled
@pytest.mark.parametrize("tls", [False, True])
def test_origin_must_match_in_scheme_host_and_port(tls):
    members, listed = ["http://localhost:1", "http://member:1"], "http://listed:1"
    handler = cors.wrap(answer_with(200), frozenset([listed]), frozenset(), lambda: members)
    known = ["localhost", "member", "10.0.0.1"]
    names = [*known, "listed", "member.example", "a.member", "notlocalhost"]
    pages = [
        f"{scheme}://{name}:{port}"
        for scheme, name, port in product(["http", "https"], names, [1, 11])
    ]
    for name, origin, method in product([None, *names], [None, *pages], ["GET", "POST"]):
        headers = ([f"Host: {name}:1"] if name else []) + ([f"Origin: {origin}"] if origin else [])
        sent = request(
            method, "/v3/kv/range", headers=[*headers, "Accept-Language: en"], version="1.0"
        )
        response = Wire(handler, tls=tls).send(sent).response()
        is_trusted, is_known = origin in (*members, listed), tls or name in (None, *known)
        if method == "GET" or not origin:
            is_served = is_trusted or is_known or name == "listed"
        else:
            is_served = is_trusted or (is_known and origin.endswith(f"//{name}:1"))
        assert response.status == (200 if is_served else 403), sent
        assert bool(allowance(response)) == (is_served and is_trusted), sent


def test_page_of_a_removed_member_may_no_longer_write():
    members = [A]
    handler = wrap(answer_with(201), members=members)
    sent = request("POST", headers=[f"Origin: {A}"])
    assert Wire(handler).send(sent).response().status == 201
    members.clear()
    assert Wire(handler).send(sent).response().status == 403


@pytest.mark.parametrize("origins", [[], [A], ["*"]])
def test_allowed_origin_does_not_bypass_the_whitelist(origins):
    handler = wrap(answer_with(201), *origins, hosts=["good.example"])
    for host in ([], ["Host: other.example"]):
        sent = request(headers=[f"Origin: {A}", *host], version="1.0")
        assert Wire(handler).send(sent).response().status == 421


@pytest.mark.parametrize("known", ["localhost", "127.0.0.1", "etcd.example"])
def test_names_that_only_resemble_a_known_one_are_strangers(known):
    members = [f"https://{known}:1"]
    for name in (f"x{known}", f"x.{known}", f"{known}x", f"{known}.x", known[:-1]):
        host, origin = f"{name}:1", f"https://{name}:1"
        assert write(host, origin, hosts=["*", known], members=members).status == 403
        assert write(host, members[0], hosts=[known], members=members).status == 421
    for origin in (*members, f"http://{known}:1", f"https://{known}:11", f"https://{known}"):
        assert (write("10.0.0.1:1", origin, members=members).status == 201) == (origin in members)


def test_pages_of_every_whitelisted_host_may_write():
    hosts = ["a.example", "b.example"]
    for host in hosts:
        assert write(host, f"http://{host}", hosts=hosts).status == 201
