"""Serves the web UI's files, with security headers that block code injection."""

import asyncio
import json
import pkgutil
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import KW_ONLY, dataclass, field
from functools import partial
from typing import Final

from pyetcd.base.system.side_thread import SideThread
from pyetcd.base.tasks import Tasks
from pyetcd.http import Request, not_found, redirect

# Valid file names. The pattern cannot match "..", so requests cannot escape the `static` directory.
_FILE_NAME: Final = r"(?:[a-z0-9_-]+/)*[a-z0-9_-]+\.([a-z0-9]+)"
# How long a request waits for the disk
_READ_SECONDS: Final = 30.0
_MEDIA_TYPES: Final = {
    "css": b"text/css; charset=utf-8",
    "html": b"text/html; charset=utf-8",
    "js": b"text/javascript; charset=utf-8",
    "svg": b"image/svg+xml",
}
# Common response headers. `no-cache` makes the browser revalidate each file, so that it never mixes
# files from different pyetcd versions.
_HEAD: Final = (
    b"Content-Type: %b\r\n"
    b"Cache-Control: no-cache\r\n"
    b"Cross-Origin-Opener-Policy: same-origin\r\n"
    b"Cross-Origin-Resource-Policy: same-origin\r\n"
    b"Referrer-Policy: no-referrer\r\n"
    b"X-Content-Type-Options: nosniff\r\n"
)
# The Content Security Policy. It requires trusted types, which blocks injection via `innerHTML`.
_POLICY: Final = (
    b"Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self';"
    b" img-src 'self' data:; connect-src %b; base-uri 'none'; form-action 'none';"
    b" frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'\r\n"
)


@dataclass(eq=False)
class Files:
    """Serves the static files and a generated `settings.js` that describes the server."""

    # Returns the client URLs of all members.
    member_urls: Callable[[], Iterable[str]]
    _: KW_ONLY
    can_edit: bool = True
    # What the page can do to members, such as "kill", if the server is `pyetcd playground`
    buttons: tuple[str, ...] = ()
    # What the page needs to know if the server is `pyetcdctl ui`; see `pyetcd/ctl/local_ui`
    local_server: Mapping[str, object] | None = None
    # The files that have been read, by name
    _bodies: dict[str, bytes] = field(default_factory=dict, init=False)
    _thread: SideThread = field(default_factory=lambda: SideThread("ui"), init=False)
    _reads: Tasks = field(default_factory=Tasks, init=False)

    def add_slash(self, request: Request) -> None:
        """Redirect `/ui` to `/ui/`, so that relative links resolve correctly."""
        redirect(request, b"/ui/")

    def settings(self, request: Request) -> None:
        settings = {
            "canEdit": self.can_edit,
            "hasButtons": bool(self.buttons),
            "buttonCommands": self.buttons,
            "localServer": self.local_server,
            "memberUrls": list(self.member_urls()),
        }
        lines = (
            f"export const {name} = {json.dumps(value)};\n" for name, value in settings.items()
        )
        request.respond(200, _HEAD % _MEDIA_TYPES["js"], "".join(lines).encode())

    def file(self, request: Request) -> None:
        name = request.path.removeprefix(b"/ui/").decode("ascii", "replace") or "index.html"
        found = re.fullmatch(_FILE_NAME, name)
        media_type = _MEDIA_TYPES.get(found[1]) if found else None
        if media_type is None:
            not_found(request)
        elif name in self._bodies:
            self._send(request, name, media_type)
        else:
            _ = self._reads.spawn(self._read(request, name, media_type))

    async def _read(self, request: Request, name: str, media_type: bytes) -> None:
        # Unlike `open`, `get_data` also works when pyetcd is bundled into one executable.
        read = partial(pkgutil.get_data, "pyetcd.ui", f"static/{name}")
        try:
            async with asyncio.timeout(_READ_SECONDS):
                body = await self._thread.run(read)
        except TimeoutError, RuntimeError:
            request.respond(503, b"")
            return
        except OSError:
            body = None
        if body is None:
            not_found(request)
        else:
            self._bodies[name] = body
            self._send(request, name, media_type)

    def _send(self, request: Request, name: str, media_type: bytes) -> None:
        head = _HEAD % media_type
        if name == "index.html":
            head += _POLICY % " ".join(("'self'", *map(_source, self.member_urls()))).encode()
        request.respond(200, head, self._bodies[name])


def _source(url: str) -> str:
    """Return the CSP source expression that lets the UI connect to a member.

    CSP has no syntax for IPv6 addresses, so an IPv6 URL is reduced to its scheme.
    """
    return url.partition("//")[0] if "[" in url else url


def greet(request: Request) -> None:
    """Handle a path that matches no route, redirecting browsers from `/` to the web UI."""
    accepts = request.header(b"accept") or b""
    if request.path == b"/" and request.method == b"GET" and b"text/html" in accepts:
        request.respond(302, b"Location: /ui/\r\nVary: Accept\r\n")
    else:
        not_found(request)
