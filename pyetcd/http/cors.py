"""Cross-origin requests from browsers: `--cors` and `--host-whitelist`.

A web page can send requests to any server that the browser can reach, including one on the loopback
interface. The browser hides a cross-origin response from the page unless the server allows access.
A form submitted by the page still takes effect, however, so this module rejects cross-origin
writes. All members' origins are allowed, because each member's web UI shows the whole cluster.

With DNS rebinding, a foreign page's host name resolves to this server, so the page's requests
appear to be same-origin. Without TLS, a browser is therefore served only under a host name that
this server recognizes, whatever the route. Other programs may use any name.

Responses to allowed origins carry the same CORS headers as in etcd 2.3.8.
"""

import re
from collections.abc import Callable, Iterable
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from pyetcd.http.pipeline import SAFE_METHODS, Handler
from pyetcd.http.request import Request
from pyetcd.http.router import Route, error, not_found

# The wildcard for all origins or host names
ANY: Final = "*"

_HEAD: Final = (
    b"Access-Control-Allow-Methods: POST, GET, OPTIONS, PUT, DELETE\r\n"
    b"Access-Control-Allow-Origin: %b\r\n"
    b"Access-Control-Allow-Headers: accept, content-type, authorization\r\n"
)
_REFUSAL: Final = (
    b"web pages of %b may not write here; to allow that, start this server with --cors=%b"
)
_UNKNOWN_HOST: Final = (
    b"browsers may not use this host name; use an IP address, or start this server with"
    b" --host-whitelist='*,NAME'"
)
_BROWSER_ENGINE: Final = re.compile(rb"AppleWebKit|Gecko")
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}


def wrap(
    handler: Handler,
    origins: frozenset[str],
    hosts: frozenset[str],
    member_urls: Callable[[], Iterable[str]] = lambda: (),
) -> Handler:
    """Wrap a handler so that it checks the Origin and Host headers.

    `member_urls` returns the client URLs of all members, and is omitted in proxy mode.
    """
    if ANY in origins:
        head = _HEAD % ANY.encode()

        def handle_any(request: Request) -> None:
            request.add_head(head)
            handler(request)

        return _check_hosts(handle_any, hosts)
    allowed = frozenset(map(_encode, origins))

    names = hosts | {_site(origin).host for origin in origins}
    guarded = refuse_rebinding(handler, names, member_urls)

    def handle(request: Request) -> None:
        origin = request.header(b"origin")
        if origin is None:
            guarded(request)
            return
        site, members = _site(origin.decode("latin-1")), [_site(url) for url in member_urls()]
        if origin in allowed or site in members:
            # The origin is safe to echo, because the request parser rejects control characters.
            request.add_head(_HEAD % origin)
            handler(request)
            return
        if request.method not in SAFE_METHODS:
            # TLS rules out DNS rebinding, because the certificate must match the host name.
            is_known = request.is_secure or _is_known(site.host, hosts, members)
            if not is_known or not _is_own(origin, request):
                error(request, 403, _REFUSAL % (origin, origin))
                return
        guarded(request)

    return _check_hosts(handle, hosts)


def refuse_rebinding(
    handler: Handler,
    hosts: frozenset[str] = frozenset(),
    own_urls: Callable[[], Iterable[str]] = lambda: (),
) -> Handler:
    """Wrap a handler so that browsers reach it only by an address or by one of these names."""

    def handle(request: Request) -> None:
        # TLS rules out DNS rebinding, because the certificate must match the host name.
        if not request.is_secure and _is_from_browser(request):
            host = _site("//" + (request.header(b"host") or b"localhost").decode("latin-1")).host
            if not _is_known(host, hosts, [_site(url) for url in own_urls()]):
                error(request, 403, _UNKNOWN_HOST)
                return
        handler(request)

    return handle


def _is_from_browser(request: Request) -> bool:
    """Return whether a request has a browser's headers, which a page cannot get rid of."""
    if request.header(b"accept-language") is None:
        return _BROWSER_ENGINE.search(request.header(b"user-agent") or b"") is not None
    # Node.js sends Accept-Language too, and the first of these headers. A browser sends both or
    # neither, and does not let a page set them.
    return (
        request.header(b"sec-fetch-mode") is None or request.header(b"sec-fetch-site") is not None
    )


def allow_options(routes: Iterable[Route], other_paths: Handler = not_found) -> list[Route]:
    """Extend the routes so that an OPTIONS request for any path gets an empty 200 response.

    `other_paths` handles non-OPTIONS requests whose path matches no route.
    """

    def answer(request: Request) -> None:
        request.respond(200)

    return [
        Route(pattern, {**handlers, b"OPTIONS": answer}, allow)
        for pattern, handlers, allow in (*routes, Route(b"/", {None: other_paths}))
    ]


def _check_hosts(handler: Handler, hosts: frozenset[str]) -> Handler:
    if not hosts or ANY in hosts:
        return handler
    names = {host.lower() for host in map(_encode, hosts)}

    def handle(request: Request) -> None:
        # TLS rules out DNS rebinding, because the certificate must match the host name.
        if request.is_secure or _host_name(request) in names:
            handler(request)
        else:
            error(request, 421, b"this name is not in --host-whitelist")

    return handle


def _is_own(origin: bytes, request: Request) -> bool:
    """Return whether the origin matches the host and port that the request was sent to."""
    return origin.partition(b"://")[2].lower() == (request.header(b"host") or b"").lower()


class _Site(NamedTuple):
    scheme: str
    # The host name or IP address. Loopback addresses are normalized to "localhost".
    host: str
    port: int | None


def _site(url: str) -> _Site:
    """Return the origin of a URL, or an empty origin if the URL is malformed."""
    try:
        parts = urlsplit(url)
        host, port = parts.hostname or "", parts.port
    except ValueError:
        return _Site("", "", None)
    address = _address(host)
    is_loopback = address is not None and address.is_loopback
    port = port or _DEFAULT_PORTS.get(parts.scheme)
    return _Site(parts.scheme, "localhost" if is_loopback else host, port)


def _is_known(host: str, hosts: frozenset[str], members: list[_Site]) -> bool:
    """Return whether a host name is known to refer to this cluster, not a foreign site."""
    return (
        host == "localhost"
        or _address(host) is not None
        or host in {name.lower() for name in hosts}
        or any(member.host == host for member in members)
    )


def _address(host: str) -> IPv4Address | IPv6Address | None:
    try:
        return ip_address(host)
    except ValueError:
        return None


def _host_name(request: Request) -> bytes:
    host = (request.header(b"host") or b"").lower()
    if host.startswith(b"["):
        return host[1:].partition(b"]")[0]
    return host.partition(b":")[0]


def _encode(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
