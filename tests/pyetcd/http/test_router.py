"""The table of routes."""

import pytest

from pyetcd.http.request import Request
from pyetcd.http.router import Route, Router, clean_path
from tests.support.http import Response, Wire, answer_with, never, request


def named(name: bytes) -> Route:
    """Return a route whose answer is its pattern."""
    return Route(name, {b"GET": lambda got: got.respond(200, b"", name)}, b"GET,PUT")


TABLE = Router(
    [
        named(b"/a"),
        named(b"/a/b/"),
        named(b"/a/"),
        Route(b"/any", {None: lambda got: got.respond(200, b"", got.method)}),
        Route(b"/nothing", {}),
    ]
)


def ask(target: str, method: str = "GET") -> Response:
    """Send a request to TABLE."""
    return Wire(TABLE).send(request(method, target)).response(method)


@pytest.mark.parametrize(
    ("target", "pattern"),
    [
        ("/a", b"/a"),
        ("/a/", b"/a/"),
        ("/a/x/y", b"/a/"),
        ("/a/b/c?d", b"/a/b/"),
        ("/a/b", b"/a/"),
        ("/a/.b", b"/a/"),
    ],
)
def test_router_chooses_longest_pattern(target: str, pattern: bytes) -> None:
    assert ask(target).body == pattern


@pytest.mark.parametrize("target", ["/", "/ab", "/b/a", "/any/"])
def test_router_returns_404_for_unknown_path(target: str) -> None:
    response = ask(target)
    assert (response.status, response.body) == (404, b"404 page not found\n")
    assert response.header("Content-Type") == "text/plain; charset=utf-8"
    assert response.header("X-Content-Type-Options") == "nosniff"


def test_router_returns_405_with_allow_for_unsupported_method() -> None:
    response = ask("/a", "POST")
    assert (response.status, response.body) == (405, b"Method Not Allowed\n")
    assert response.header("Allow") == "GET,PUT"


def test_router_omits_an_empty_allow_header_from_405() -> None:
    response = ask("/nothing")
    assert (response.status, response.header("Allow")) == (405, None)


def test_router_uses_handler_for_all_methods() -> None:
    assert ask("/any", "PATCH").body == b"PATCH"


@pytest.mark.parametrize(
    ("target", "location"),
    [
        ("//a", "/a"),
        ("/a//b?c=d&e", "/a/b?c=d&e"),
        ("/a/./b", "/a/b"),
        ("/a/../b/", "/b/"),
        ("/..", "/"),
        ("/a/%2e%2E/b", "/b"),
        ("/a%2F%2fb", "/a/b"),
        ("/%C3%A9//%3Fx y".replace(" ", "%20"), "/%C3%A9/%3Fx%20y"),
    ],
)
@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE"])
def test_router_redirects_unclean_path(target: str, location: str, method: str) -> None:
    response = ask(target, method)
    assert (response.status, response.header("Location")) == (301, location)


def test_router_does_not_redirect_options() -> None:
    router = Router([Route(b"/", {b"OPTIONS": answer_with(200)}, b"")])
    for target in ("/a//b", "*"):
        assert Wire(router).send(request("OPTIONS", target)).response("OPTIONS").status == 200


def test_redirect_has_html_body_for_get_only() -> None:
    assert ask("//a?x=<&>").body == b'<a href="/a?x=&lt;&amp;&gt;">Moved Permanently</a>.\n\n'
    put = ask("//a", "PUT")
    assert (put.body, put.header("Content-Type")) == (b"", None)


@pytest.mark.parametrize(
    ("path", "clean"), [(b"//", b"/"), (b"/a//", b"/a/"), (b"*", b"/*"), (b"/./", b"/")]
)
def test_clean_path_removes_empty_elements(path: bytes, clean: bytes) -> None:
    assert clean_path(path) == clean


@pytest.mark.parametrize(
    "patterns", [(b"/a", b"/a"), (b"/a/", b"/a/b/"), (b"/a/", b"/a/"), (b"a",)]
)
def test_router_rejects_unreachable_route(patterns: tuple[bytes, ...]) -> None:
    with pytest.raises(AssertionError):
        Router([Route(pattern, {b"GET": never}) for pattern in patterns])


def test_path_is_decoded_but_target_and_query_are_not() -> None:
    seen: list[tuple[bytes, bytes, bytes]] = []

    def handler(got: Request) -> None:
        seen.append((got.target, got.path, got.query))
        got.respond(200)

    Wire(handler).send(request(target="/a%20b%3F?c=%20"))
    assert seen == [(b"/a%20b%3F?c=%20", b"/a b?", b"c=%20")]
