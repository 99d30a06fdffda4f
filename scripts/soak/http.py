"""An HTTP client that sends each request only once, and raises `NoAnswer`."""

import asyncio
import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final, Self
from urllib.parse import urlencode

import aiohttp
from yarl import URL

from scripts.soak.endpoints import Endpoint

FORM: Final = {"Content-Type": "application/x-www-form-urlencoded"}


class NoAnswer(Exception):
    """The request may or may not have been applied."""


class NotSent(NoAnswer):
    """The request was not sent, so it was not applied."""


@dataclass(frozen=True, slots=True)
class Answer:
    """A response."""

    status: int
    etcd_index: int
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)


class Http:
    """Connections to all members, during an `async with` block."""

    async def __aenter__(self) -> Self:
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0),
            timeout=aiohttp.ClientTimeout(),
            middlewares=[_send_once],
        )
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._session.close()

    def open(self, endpoint: Endpoint, method: str, path: str, **options: Any) -> Any:
        """Return the response, in an `async with` block. Raises NoAnswer and ClientError."""
        url = URL(endpoint.url + path, encoded=True)
        headers = options.pop("headers", {}) | {"Authorization": endpoint.authorization}
        return self._session.request(
            method, url, headers=headers, ssl=endpoint.tls or True, allow_redirects=False, **options
        )

    async def request(
        self,
        endpoint: Endpoint,
        method: str,
        path: str,
        form: Mapping[str, object] | None = None,
        body: object = None,
        seconds: float = 3.0,
    ) -> Answer:
        """Send a request with `form` fields or a JSON `body`. Raises NoAnswer."""
        options: dict[str, Any] = {"json": body}
        if form is not None:
            options = {"data": urlencode(form).encode(), "headers": FORM}
        try:
            async with (
                asyncio.timeout(seconds),
                self.open(endpoint, method, path, **options) as response,
            ):
                return Answer(response.status, etcd_index(response), await response.read())
        except (aiohttp.ClientError, OSError) as error:
            raise NoAnswer(f"{method} {path} to {endpoint.address}: {error!r}") from error


async def _send_once(
    request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """Hide lost connections from aiohttp, which would repeat a PUT or DELETE."""
    try:
        return await handler(request)
    except aiohttp.ClientConnectorError as error:
        raise NotSent(f"{request.url}: {error!r}") from error
    except (aiohttp.ClientError, OSError) as error:
        raise NoAnswer(f"{request.method} {request.url}: {error!r}") from error


def etcd_index(response: aiohttp.ClientResponse) -> int:
    """Return the index of the store in the head of a response; 0 without one."""
    return int(response.headers.get("X-Etcd-Index", 0))
