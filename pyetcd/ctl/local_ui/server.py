"""Serves the web UI on the loopback interface, and forwards its requests with a login.

    /SECRET/ui/...             the UI's files, from this installation rather than from a member
    /SECRET/ui/live            the events of all members
    /SECRET/members/NAME/...   any request to one member

The secret is all that keeps other local users out. It is part of the path because browsers send
cookies to every port of a host, including those of other users. The page chooses the member and
fails over, just as it does when a member serves it.
"""

import asyncio
import re
import secrets
import time
from contextlib import closing
from functools import partial
from ssl import SSLContext
from typing import Final

from pyetcd.client.errors import ClientError, Refused
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.ctl.local_ui.live import stream_all
from pyetcd.ctl.local_ui.logins import Logins
from pyetcd.ctl.local_ui.members import Members
from pyetcd.http import JSON_HEAD, Listener, Request, bind, error, not_found
from pyetcd.http.json_body import answer_message
from pyetcd.protocol.v3_errors import INVALID_TOKEN
from pyetcd.proxy.forwarding import (
    NotSent,
    Relay,
    Relayed,
    RelayError,
    TimeLimits,
    answer,
    read_body,
)
from pyetcd.ui.files import Files

ADDRESS: Final = "127.0.0.1"
# Any port is fine, because an SSH tunnel may use a different one.
_OWN_HOST: Final = re.compile(rb"(?:127\.0\.0\.1|localhost|\[::1\])(?::[0-9]{1,5})?")
_TO_MEMBER: Final = re.compile(r"/members/([0-9a-f]+)(/.*)")
_LOG_IN: Final = "/v3/auth/authenticate"
# Keeps members' responses out of the browser's disk cache, and from being shown as pages.
_MEMBER_HEAD: Final = (
    b"Cache-Control: no-store\r\n"
    b"Content-Security-Policy: default-src 'none'; sandbox\r\n"
    b"Referrer-Policy: no-referrer\r\n"
    b"X-Content-Type-Options: nosniff\r\n"
)


class LocalServer:
    def __init__(
        self,
        members: Members,
        gateway: GatewayClient,
        *,
        tls: SSLContext | None,
        user: str,
        connect_seconds: float,
    ) -> None:
        """Create a server. `user` is who the credentials log in as, which 1.4 does not tell."""
        self._members = members
        self._logins = Logins(gateway)
        self._user = user
        self._prefix = f"/{secrets.token_hex(16)}"
        # The page has its own timeouts, and closing a request cancels it.
        limits = TimeLimits(connect_seconds=connect_seconds, write_seconds=0, read_seconds=0)
        self._relay = Relay(limits, None if tls is None else lambda: tls)
        self._listener = Listener(self._handle, clock=time.time)
        self._refreshing = asyncio.create_task(members.run())

    async def start(self, port: int) -> str:
        """Listen on `port`, or on a free one for 0, and return the secret URL.

        Raises ListenError if the port is in use.
        """
        bound = bind(ADDRESS, port)
        await self._listener.start(bound)
        return f"http://{ADDRESS}:{bound.getsockname()[1]}{self._prefix}/ui/"

    async def close(self) -> None:
        self._refreshing.cancel()
        await self._listener.close(grace_seconds=0)
        await self._relay.close()

    def _handle(self, request: Request) -> None:
        host = request.header(b"host") or b""
        prefix = f"{self._prefix}/".encode()
        # The first two checks stop a website that has learned the secret, also by DNS rebinding.
        if not _OWN_HOST.fullmatch(host):
            error(request, 421, b"unknown host name; use the URL that pyetcdctl ui printed")
        elif request.header(b"origin") not in (None, b"http://" + host):
            error(request, 403, b"pages of other origins may not use pyetcdctl ui")
        elif not secrets.compare_digest(request.target[: len(prefix)], prefix):
            error(request, 403, b"wrong secret; use the whole URL that pyetcdctl ui printed")
        else:
            self._route(request, f"http://{host.decode()}{self._prefix}")

    def _route(self, request: Request, base: str) -> None:
        target = request.target[len(self._prefix) :].decode("ascii", "replace")
        request.path = request.path[len(self._prefix) :]
        if found := _TO_MEMBER.fullmatch(target):
            _ = self._relay.start(request, self._forward(request, *found.groups()))
            # A browser never half-closes, so don't keep waiting for a hung member once it has left.
            request.is_finite = False
        elif request.method != b"GET":
            not_found(request)
        elif request.path == b"/ui/live":
            sources = partial(self._page_urls, base)
            _ = self._relay.start(request, stream_all(request, self._relay, sources))
        elif request.path == b"/ui/settings.js":
            about = {"url": base, "user": self._user, "clientUrls": self._members.advertised}
            urls = self._page_urls(base).values
            Files(urls, can_edit=self._members.can_edit, local_server=about).settings(request)
        elif request.path in (b"/", b"/ui"):
            request.respond(302, f"Location: {self._prefix}/ui/\r\n".encode())
        else:
            # The page connects to nothing but this server.
            Files(tuple).file(request)

    def _page_urls(self, base: str) -> dict[str, str]:
        """Return the URL at which the page reaches each member, by the member's own URL."""
        return {url: f"{base}/members/{_name_of(url)}" for url in self._members.urls}

    async def _forward(self, request: Request, name: str, target: str) -> None:
        request.add_head(_MEMBER_HEAD)
        url = next((url for url in self._members.urls if _name_of(url) == name), None)
        # static/request.js tries another member after a 502, but repeats a write only if the
        # message begins with "cannot reach".
        if url is None:
            answer_message(request, 502, "cannot reach this member any more; reload the page")
            return
        try:
            with closing(await self._send_as_user(request, url, target)) as response:
                if target == _LOG_IN and response.status == 200:
                    request.respond(200, JSON_HEAD, self._logins.conceal(await read_body(response)))
                else:
                    await answer(request, response, drops_cors=True)
        except RelayError as failure:
            outcome = "cannot reach" if isinstance(failure, NotSent) else "no response from"
            reason = self._members.explain(url) or failure
            answer_message(request, 502, f"{outcome} {url}: {reason}")
        except Refused:
            # The password of `--user` has changed. This makes the page ask for the new one.
            answer_message(request, 401, INVALID_TOKEN[1])
        except ClientError:
            answer_message(request, 502, f"cannot reach a quorum to log in as {self._user}")

    async def _send_as_user(self, request: Request, url: str, target: str) -> Relayed:
        """Send a request with the user's token. Raises RelayError or ClientError on failure."""
        # Only the v3 API takes tokens, and it only takes POST requests from the page.
        if request.method != b"POST" or target == _LOG_IN:
            return await self._send(request, url + target, "")
        # The page gives up on a hung member sooner than a login would.
        self._members.prefer(url)
        stand_in = (request.header(b"authorization") or b"").decode("latin-1")
        token = await self._logins.token(stand_in)
        response = await self._send(request, url + target, token)
        is_rejected = response.status in (400, 401) and response.content_length
        if is_rejected and not stand_in:
            if await self._logins.renew(token, await read_body(response)):
                return await self._send(request, url + target, await self._logins.token(""))
        return response

    async def _send(self, request: Request, url: str, token: str) -> Relayed:
        # No other header is passed on. Cookies may belong to other programs on this host, and a
        # member ignores the certificate of a request that appears to come from a proxy.
        content_type = (request.header(b"content-type") or b"").decode("latin-1")
        headers = [("Content-Type", content_type), ("Authorization", token)]
        given = [(name, value) for name, value in headers if value]
        return await self._relay.send(request.method.decode("latin-1"), url, given, request.body)


def _name_of(url: str) -> str:
    """Return a path segment for a member's URL that stays the same when other members leave."""
    return url.encode().hex()
