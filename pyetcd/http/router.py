"""Routes each request to a handler by its path and method, as Go's ServeMux does.

It redirects paths with empty, "." or ".." elements, and rejects unknown paths and methods.
"""

from collections.abc import Sequence
from posixpath import normpath
from typing import Final, NamedTuple
from urllib.parse import quote

from pyetcd.http.pipeline import Handler
from pyetcd.http.request import Request
from pyetcd.http.response import ERROR_HEAD

# The characters that Go leaves unescaped in a path, besides letters, digits and "-_.~".
_PATH_SAFE = "$&+,/:;=@"
_DOT: Final = 0x2E


class Route(NamedTuple):
    # A pattern that ends with "/" matches every path below it. Any other must match exactly.
    pattern: bytes
    # The handler for each method. The None key, if present, handles all other methods.
    handlers: dict[bytes | None, Handler]
    # The Allow header of a 405 response, or empty to omit it
    allow: bytes = b""


class Router:
    """Dispatches each request by its path and method.

    Invariants:
      1. No pattern occurs twice.
      2. If two prefix patterns match a path, the longer one comes first in `routes`.
    """

    def __init__(self, routes: Sequence[Route]) -> None:
        self._exact: dict[bytes, Route] = {}
        self._prefixes: list[tuple[bytes, Route]] = []
        for route in routes:
            pattern = route.pattern
            assert pattern.startswith(b"/"), f"pattern {pattern!r} is not a path"
            if not pattern.endswith(b"/"):
                assert pattern not in self._exact, f"pattern {pattern!r} twice"
                self._exact[pattern] = route
                continue
            for prefix, _ in self._prefixes:
                assert not pattern.startswith(prefix), f"{prefix!r} hides {pattern!r}"
            self._prefixes.append((pattern, route))

    def __call__(self, request: Request) -> None:
        path = request.path
        # Only a path containing "//" or "/." can need a redirect. The test is written for speed:
        # `replace` is faster than `find`, and `in` is only fast with an integer operand.
        if path.replace(b"//", b"/") != path or (_DOT in path and path.find(b"/.") >= 0):
            clean = clean_path(path)
            # Don't redirect OPTIONS requests, because etcd responds to them regardless of the path.
            if clean != path and request.method != b"OPTIONS":
                redirect(request, clean)
                return
        route = self._exact.get(path)
        if route is None:
            for prefix, candidate in self._prefixes:
                if path.startswith(prefix):
                    route = candidate
                    break
            else:
                if path == b"*":
                    request.respond(200)  # OPTIONS for the whole server
                else:
                    not_found(request)
                return
        handlers = route.handlers
        handler = handlers.get(request.method)
        if handler is None:
            handler = handlers.get(None)
            if handler is None:
                method_not_allowed(request, route.allow)
                return
        handler(request)


def clean_path(path: bytes) -> bytes:
    """Remove empty, "." and ".." elements from a path, keeping any trailing slash."""
    clean = b"/" + normpath(b"/" + path).lstrip(b"/")
    if path.endswith(b"/") and clean != b"/":
        return clean + b"/"
    return clean


def redirect(request: Request, path: bytes) -> None:
    """Redirect to this path with status 301, keeping the request's query."""
    location = quote(path, safe=_PATH_SAFE).encode()
    if request.query:
        location += b"?" + request.query
    head = b"Location: %b\r\n" % location
    if request.method in (b"GET", b"HEAD"):
        head += b"Content-Type: text/html; charset=utf-8\r\n"
        link = location.replace(b"&", b"&amp;").replace(b'"', b"&#34;").replace(b"'", b"&#39;")
        link = link.replace(b"<", b"&lt;").replace(b">", b"&gt;")
        request.respond(301, head, b'<a href="%b">Moved Permanently</a>.\n\n' % link)
    else:
        request.respond(301, head)


def error(request: Request, status: int, text: bytes, head: bytes = b"") -> None:
    """Respond with a line of plain text, as Go's http.Error does."""
    request.respond(status, head + ERROR_HEAD, text + b"\n")


def not_found(request: Request) -> None:
    error(request, 404, b"404 page not found")


def method_not_allowed(request: Request, allow: bytes) -> None:
    error(request, 405, b"Method Not Allowed", b"Allow: %b\r\n" % allow if allow else b"")
