"""Finds the members that `pyetcdctl ui` may forward requests to."""

import asyncio
import json
from typing import Final, NamedTuple

from pyetcd.client.endpoints import Endpoints
from pyetcd.client.errors import ClientError, Unavailable
from pyetcd.client.request import EndpointRequest, path_hint

REFRESH_SECONDS: Final = 5.0


class NoUi(ClientError):
    """A server responds, but does not serve the web UI."""


class _Report(NamedTuple):
    """What a member tells anyone about itself, even without a quorum."""

    can_edit: bool
    # The member ID for each advertised client URL in the cluster
    ids: dict[str, int]


class Members:
    """The endpoints that the user gave, and the other members that this machine can reach."""

    def __init__(self, endpoints: Endpoints) -> None:
        self._endpoints = endpoints
        self._given = endpoints.urls
        self._found: list[str] = []
        # Why each URL failed at the last refresh
        self.problems: dict[str, ClientError] = {}
        # The client URLs that the members advertise
        self.advertised: list[str] = []
        self.can_edit = False

    @property
    def urls(self) -> list[str]:
        """The URLs that requests may be sent to, starting with those that respond."""
        urls = [
            url
            for url in (*self._given, *self._found)
            if not isinstance(self.problems.get(url), NoUi)
        ]
        return sorted(urls, key=self.problems.__contains__)

    async def check(self) -> None:
        """Find the members for the first time. Raises ClientError if none of them serves the UI."""
        await self.refresh()
        problems = [self.problems.get(url) for url in self._given]
        if all(problems):
            raise ClientError("\n".join(map(str, problems)))

    async def run(self) -> None:
        """Follow changes to the cluster until cancelled."""
        while True:
            await asyncio.sleep(REFRESH_SECONDS)
            await self.refresh()

    async def refresh(self) -> None:
        known = [*self._given, *self._found]
        reports = [*(await self._ask_all(known)).values()]
        if not reports:
            return
        ids = reports[0].ids
        self.advertised = [*ids]
        self.can_edit = all(report.can_edit for report in reports)
        new = [url for url in ids if url not in known and self._may_try(url, ids)]
        # From this machine, a URL such as localhost may lead to a different cluster.
        confirmed = [
            url
            for url, report in (await self._ask_all(new)).items()
            if report.ids.get(url) == ids[url]
        ]
        self._found = [url for url in (*self._found, *confirmed) if url in ids]
        # Logins can fail over to these members too.
        self._endpoints.replace([*self._given, *self._found])

    def _may_try(self, url: str, ids: dict[str, int]) -> bool:
        # An only member is already among the endpoints, and its default ID would prove nothing.
        if len(set(ids.values())) == 1:
            return False
        # Never send without TLS what the user meant to encrypt.
        allows_plain = all(given.startswith("http:") for given in self._given)
        return url.startswith("https:") or (allows_plain and url.startswith("http:"))

    async def _ask_all(self, urls: list[str]) -> dict[str, _Report]:
        """Return the reports of the members that respond, and record the others' problems."""

        async def ask(url: str) -> _Report | None:
            try:
                report = await self._ask(url)
            except ClientError as error:
                self.problems[url] = error
                return None
            self.problems.pop(url, None)
            return report

        reports = await asyncio.gather(*map(ask, urls))
        return {url: report for url, report in zip(urls, reports, strict=True) if report}

    async def _ask(self, url: str) -> _Report:
        settings, members = [
            await self._endpoints.ask(url, EndpointRequest("GET", path, is_anonymous=True))
            for path in ("/ui/settings.js", "/members")
        ]
        if settings.status == 404:
            advice = path_hint(url) or "it must be a pyetcd member that runs without --ui=off"
            raise NoUi(f"{url} does not serve the web UI; {advice}")
        try:
            ids = {
                client_url: member["id"]
                for member in json.loads(members.body)
                for client_url in dict(member).get("clientURLs") or ()
            }
        except KeyError, TypeError, ValueError:
            text = f"{url} does not respond like a member (HTTP {members.status})"
            raise ClientError(text) from None
        return _Report(b"canEdit = true" in settings.body, ids)

    def prefer(self, url: str) -> None:
        """Make the next login start at `url`."""
        self._endpoints.prefer(url)

    def explain(self, url: str) -> str:
        """Return why the last refresh could not reach `url`, or ""."""
        problem = self.problems.get(url)
        return problem.attempts[0].reason if isinstance(problem, Unavailable) else ""
