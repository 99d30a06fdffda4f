"""The command health, which prints the verdict of `pyetcd/monitoring/verdict.py`."""

import json
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Final

import click

from pyetcd.client.errors import ClientError, NotEtcd
from pyetcd.client.exchange import complete
from pyetcd.client.request import EndpointRequest
from pyetcd.ctl.grammar import GoCommand, arguments
from pyetcd.ctl.settings import Failed, Settings, pass_settings
from pyetcd.ctl.v3.connection import (
    Exit,
    bad_arguments,
    connect_directly,
    describe,
    failure,
    find_now,
)
from pyetcd.ctl.v3.output import show_json

# The convention of Nagios and other monitoring systems
_EXIT_CODES: Final = {"healthy": 0, "warning": 1, "critical": 2}
_UNKNOWN: Final = 3
_MAX_THREADS: Final = 16


@click.command("health", cls=GoCommand)
@arguments("")
@pass_settings
def health(settings: Settings, args: tuple[str, ...]) -> None:
    """Check the cluster's health, and suggest a remedy for each problem.

    The exit code is 0 if it is healthy, 1 if something needs attention, 2 if that is critical, and
    3 if no member returns a report.
    """
    if args:
        raise bad_arguments("health command accepts no arguments")
    if settings.output not in ("simple", "json"):
        raise failure(f"{settings.output} not supported as output format", Exit.BAD_FEATURE)
    verdict = _best_verdict(settings, find_now(settings)[0])
    if settings.output == "json":
        show_json(verdict)
    else:
        click.echo("\n".join(_lines(verdict)))
    if code := _EXIT_CODES.get(verdict["status"], _UNKNOWN):
        raise Failed(code)


COMMANDS: Final = (health,)


def _best_verdict(settings: Settings, urls: Iterable[str]) -> dict[str, Any]:
    """Return the verdict of the member that sees the most of the cluster. Raises Failed."""
    found = _ask_all(settings, urls)
    verdicts = [it for it in found.values() if isinstance(it, dict)]
    reached = [url for url, it in found.items() if isinstance(it, dict | NotEtcd)]
    if reached and not any(_sees_leader(it) and "writable" in it for it in verdicts):
        # These endpoints may be cut off from a working cluster, or be of an earlier release.
        members = _advertised_urls(settings, reached[0])
        for url, it in _ask_all(settings, members.keys() - found.keys()).items():
            # From here, a URL such as localhost may lead to another cluster.
            if isinstance(it, dict) and it["member_id"] == members[url]:
                verdicts.append(it)
    if verdicts:
        return max(verdicts, key=_credibility)
    reasons = (
        f"{url} gives no verdict; for etcd and pyetcd 1.1, use pyetcdctl endpoint health --cluster"
        if isinstance(error, NotEtcd)
        else describe(error)
        for url, error in found.items()
        if isinstance(error, Exception)
    )
    raise failure("the health of the cluster is unknown", _UNKNOWN, "\n".join(reasons))


def _sees_leader(verdict: dict[str, Any]) -> bool:
    return not any(it["check"] in ("no_quorum", "no_leader") for it in verdict["issues"])


def _credibility(verdict: dict[str, Any]) -> tuple[bool, bool, bool, int]:
    """Rank a verdict. Those without `writable` are from release 1.2, which overlooks hung disks.

    Among members that see a working cluster, the one that knows of the most problems is right.
    """
    tolerance = verdict["failure_tolerance"]
    return _sees_leader(verdict), "writable" in verdict, tolerance >= 0, -tolerance


def _ask_all(settings: Settings, urls: Iterable[str]) -> dict[str, dict[str, Any] | Exception]:
    def ask(url: str) -> tuple[str, dict[str, Any] | Exception]:
        try:
            verdict = _get(settings, url, "/health/cluster")
        except (ClientError, TimeoutError) as error:
            return url, error
        is_valid = isinstance(verdict, dict) and "failure_tolerance" in verdict
        return url, verdict if is_valid else NotEtcd()

    with ThreadPoolExecutor(_MAX_THREADS) as threads:
        return dict(threads.map(ask, sorted(urls)))


def _advertised_urls(settings: Settings, url: str) -> dict[str, str]:
    """Return the member ID of each client URL, from a list that needs neither login nor quorum."""
    with suppress(ClientError, TimeoutError, KeyError, TypeError, ValueError):
        members = _get(settings, url, "/members")
        return {
            each: f"{it['id']:x}" for it in members for each in dict(it).get("clientURLs") or ()
        }
    return {}


def _get(settings: Settings, url: str, path: str) -> Any:
    """Return the JSON of a public page. Raises ClientError or TimeoutError."""

    async def action() -> Any:
        async with connect_directly(settings, [url], ("", "")) as member:
            answer = await member.endpoints.send(EndpointRequest("GET", path))
        try:
            return json.loads(answer.body)
        except ValueError:
            raise NotEtcd from None

    return complete(action())


def _lines(verdict: dict[str, Any]) -> Iterator[str]:
    yield f"{verdict['status'].upper()}: {verdict['summary']}"
    for issue in verdict["issues"]:
        yield f"\n{issue['severity']}: {issue['text']}\n  {issue['remedy']}"
    yield ""
    facts = {**verdict["facts"], "Reported by": verdict["member"]}
    width = max(map(len, facts)) + 1
    for title, value in facts.items():
        yield f"{title + ':':{width}}  {value}"
