"""Fetches members' public JSON pages, which require neither authentication nor a quorum."""

import json
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, TypeAlias

from pyetcd.base.parsers.urls import endpoint_without_credentials
from pyetcd.client.errors import ClientError, NotEtcd
from pyetcd.client.exchange import complete
from pyetcd.client.request import Answer, EndpointRequest
from pyetcd.ctl.settings import Settings
from pyetcd.ctl.v3.connection import connect_directly, find

Page: TypeAlias = dict[str, Any]

_MAX_THREADS: Final = 16


def ask_members(
    settings: Settings, path: str, field: str, is_enough: Callable[[Page], bool]
) -> tuple[dict[str, Page], dict[str, Exception]]:
    """Fetch `path` from each endpoint. Return the pages that have `field` and the errors, by URL.

    The error is NotEtcd if an endpoint lacks the page. If no page satisfies `is_enough`, the rest
    of the cluster is queried too, in case the given endpoints are partitioned.
    """
    found = _ask_all(settings, find(settings)[0], path, field)
    pages = {url: result for url, result in found.items() if isinstance(result, dict)}
    reached = [url for url, result in found.items() if isinstance(result, dict | NotEtcd)]
    if reached and not any(map(is_enough, pages.values())):
        members = _advertised_urls(settings, reached[0])
        anonymous = replace(settings, auth_jwt_token="")
        for url, page in _ask_all(anonymous, members.keys() - found.keys(), path, field).items():
            # Check the member ID, because from this machine a URL such as localhost may lead to a
            # different cluster.
            if isinstance(page, dict) and page["member_id"] == members[url]:
                pages[url] = page
    errors = {url: error for url, error in found.items() if isinstance(error, Exception)}
    return pages, {endpoint_without_credentials(url): error for url, error in errors.items()}


def _ask_all(
    settings: Settings, urls: Iterable[str], path: str, field: str
) -> dict[str, Page | Exception]:
    def ask(url: str) -> tuple[str, Page | Exception]:
        try:
            page = get_page(settings, url, path)
        except (ClientError, TimeoutError) as error:
            return url, error
        return url, page if isinstance(page, dict) and field in page else NotEtcd()

    with ThreadPoolExecutor(_MAX_THREADS) as threads:
        return dict(threads.map(ask, sorted(urls)))


def _advertised_urls(settings: Settings, url: str) -> dict[str, str]:
    """Map each client URL to its member ID, using the public `/members` list."""
    with suppress(ClientError, TimeoutError, KeyError, TypeError, ValueError):
        members = get_page(settings, url, "/members")
        return {
            each: f"{member['id']:x}"
            for member in members
            for each in dict(member).get("clientURLs") or ()
        }
    return {}


def get_page(settings: Settings, url: str, path: str) -> Any:
    """Return the JSON of a public page. Raises ClientError or TimeoutError."""
    body = get_response(settings, url, path).body
    try:
        return json.loads(body)
    except ValueError:
        raise NotEtcd from None


def get_response(settings: Settings, url: str, path: str) -> Answer:
    """Request a public page. Raises ClientError or TimeoutError."""

    async def action() -> Answer:
        async with connect_directly(settings, [url], ("", "")) as member:
            return await member.endpoints.send(EndpointRequest("GET", path))

    return complete(action())
