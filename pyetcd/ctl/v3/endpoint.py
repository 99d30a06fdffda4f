"""The `endpoint status`, `health`, `hashkv` and `slow` commands, and `defrag`.

Each of them sends a request to every endpoint.
"""

import json
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from pyetcd.base.parsers.go_duration import to_text
from pyetcd.base.parsers.sizes import size_text
from pyetcd.base.parsers.urls import endpoint_without_credentials
from pyetcd.base.system import probe
from pyetcd.client.errors import ClientError, PermissionDenied
from pyetcd.client.exchange import complete
from pyetcd.client.request import EndpointRequest
from pyetcd.ctl.grammar import GoCommand, GoGroup, arguments, number, string, switch
from pyetcd.ctl.settings import Failed, Settings, pass_settings
from pyetcd.ctl.v3.connection import (
    Action,
    ClusterClient,
    Exit,
    bad_arguments,
    connect_directly,
    describe,
    failure,
    find,
    run_directly,
)
from pyetcd.ctl.v3.output import (
    Plain,
    field_text,
    go_fields,
    header_fields,
    header_of,
    range_text,
    show_report,
    text,
)
from pyetcd.protocol.messages import Message, maintenance
from pyetcd.protocol.messages.cluster import MemberListRequest
from pyetcd.protocol.messages.maintenance import AlarmType, DowngradeInfo, StatusResponse
from pyetcd.protocol.messages.rpc import RangeRequest
from pyetcd.protocol.messages.slow_requests import SlowRequest, SlowRequestsRequest

_CLUSTER: Final = switch("--cluster", text="use the endpoints that the members advertise")
# The key that a health check reads. Any key will do, because the read only tests for a quorum.
_HEALTH_KEY: Final = b"health"
# The maximum number of concurrent health checks
_MAX_CHECKS: Final = 16


class Reply(NamedTuple):
    """The outcome of a request to one endpoint. `response` is None if the request failed."""

    url: str
    response: Any
    error: str
    took: str


@click.group("endpoint", cls=GoGroup)
def endpoint() -> None:
    """Show the state of each endpoint."""


@endpoint.command("status")
@_CLUSTER
@arguments("")
@pass_settings
def status(settings: Settings, cluster: bool) -> None:
    """Print each endpoint's leader status, data size and Raft indexes."""
    _report(
        settings,
        cluster,
        maintenance.StatusRequest(),
        ("Status", "get the status of endpoint {}"),
        [*_status_columns("", StatusResponse())],
        lambda found: [[*_status_columns(url, response).values()] for url, response in found],
        _status_fields,
    )


def _status_columns(url: str, answer: StatusResponse) -> dict[str, str]:
    """Return a row of the status table, keyed by column title. Scripts rely on the column order."""
    member_id = header_of(answer).member_id
    downgrade = answer.downgradeInfo or DowngradeInfo()
    used = answer.dbSizeInUse * 100 // answer.dbSize if answer.dbSize else 100
    return {
        "ENDPOINT": url,
        "ID": f"{member_id:x}",
        "VERSION": answer.version,
        "STORAGE VERSION": answer.storageVersion,
        "DB SIZE": size_text(answer.dbSize),
        "IN USE": size_text(answer.dbSizeInUse),
        "PERCENTAGE NOT IN USE": f"{100 - used}%",
        "QUOTA": size_text(answer.dbSizeQuota),
        "IS LEADER": field_text(member_id == answer.leader),
        "IS LEARNER": field_text(answer.isLearner),
        "RAFT TERM": str(answer.raftTerm),
        "RAFT INDEX": str(answer.raftIndex),
        "RAFT APPLIED INDEX": str(answer.raftAppliedIndex),
        "ERRORS": ", ".join(answer.errors),
        "DOWNGRADE TARGET VERSION": downgrade.targetVersion,
        "DOWNGRADE ENABLED": field_text(downgrade.enabled),
    }


def _status_fields(url: str, answer: StatusResponse) -> list[tuple[str, object]]:
    downgrade = answer.downgradeInfo or DowngradeInfo()
    return [
        *header_fields(answer),
        ("Version", answer.version),
        ("StorageVersion", answer.storageVersion),
        ("DBSize", answer.dbSize),
        ("DBSizeInUse", answer.dbSizeInUse),
        ("DBSizeQuota", answer.dbSizeQuota),
        ("Leader", answer.leader),
        ("IsLearner", answer.isLearner),
        ("RaftIndex", answer.raftIndex),
        ("RaftTerm", answer.raftTerm),
        ("RaftAppliedIndex", answer.raftAppliedIndex),
        ("Errors", Plain(f"[{' '.join(answer.errors)}]")),
        ("Endpoint", url),
        ("DowngradeTargetVersion", downgrade.targetVersion),
        ("DowngradeEnabled", downgrade.enabled),
        ("", ""),
    ]


@endpoint.command("hashkv")
@_CLUSTER
@number("--rev", text="hash the keys up to this revision")
@arguments("")
@pass_settings
def hash_kv(settings: Settings, cluster: bool, rev: int) -> None:
    """Print a hash of all keys, which is equal on all members at the same revision."""
    _report(
        settings,
        cluster,
        maintenance.HashKVRequest(rev),
        ("HashKV", "get the hash of endpoint {}"),
        ("ENDPOINT", "HASH", "HASH REVISION"),
        lambda found: [
            [url, str(response.hash), str(response.hash_revision)] for url, response in found
        ],
        lambda url, response: [
            *header_fields(response),
            ("Endpoint", url),
            ("Hash", response.hash),
            ("HashRevision", response.hash_revision),
            ("", ""),
        ],
    )


@endpoint.command("slow")
@_CLUSTER
@arguments("")
@pass_settings
def slow(settings: Settings, cluster: bool) -> None:
    """Print recent slow requests and what they waited for (pyetcd only)."""
    _report(
        settings,
        cluster,
        SlowRequestsRequest(),
        ("Slow", "get the slow requests of endpoint {}"),
        ("ENDED AT", "TOOK", "KIND", "KEYS", "WAITED FOR", "CLIENT", "ENDPOINT"),
        # Sort the requests of all members together, newest first.
        lambda found: sorted(
            (_slow_row(url, each) for url, response in found for each in response.requests),
            reverse=True,
        ),
    )


def _slow_row(url: str, each: SlowRequest) -> list[str]:
    keys = range_text(each.key, each.range_end) if each.range_end else text(each.key)
    took = to_text(round(each.seconds * 1e9))
    return [each.ended_at, took, each.kind, keys, each.waited_for, each.client, url]


@endpoint.command("health")
@_CLUSTER
@arguments("")
@pass_settings
def health(settings: Settings, cluster: bool) -> None:
    """Check whether each endpoint can commit; the exit code is 1 if one cannot."""

    targets, user = _find_targets(settings, cluster)

    def check(target: _Target) -> Reply:
        reply = _ask(settings, target, user, _problem)
        return reply._replace(error=reply.response or reply.error)

    with ThreadPoolExecutor(_MAX_CHECKS) as threads:
        replies = [*threads.map(check, targets)]
    advice = ""
    for position, reply in enumerate(replies):
        error, advice = settings.split_advice(reply.error)
        replies[position] = reply._replace(error=error)
    _show_health(settings, replies)
    if any(reply.error for reply in replies):
        raise failure("unhealthy cluster", hint=advice)


async def _problem(member: ClusterClient) -> str:
    """Return the reason why a member cannot commit, or ""."""
    with suppress(PermissionDenied):
        await member.execute(RangeRequest(_HEALTH_KEY))
    alarms = (await member.execute(maintenance.AlarmRequest())).alarms
    names = "".join(f"{AlarmType(each.alarm).name} " for each in alarms)
    return f"Active Alarm(s): {names}" if names else ""


def _show_health(settings: Settings, replies: Sequence[Reply]) -> None:
    if settings.output == "simple":
        for url, _, error, took in replies:
            if error:
                click.echo(f"{url} is unhealthy: failed to commit proposal: {error}", err=True)
            else:
                click.echo(f"{url} is healthy: successfully committed proposal: took = {took}")
        return
    json, rows = [], []
    fields: list[tuple[str, object]] = []
    for url, _, error, took in replies:
        record = {"endpoint": url, "health": not error, "took": took}
        json.append(record | {"error": error} if error else record)
        fields += [("Endpoint", url), ("Health", not error), ("Took", Plain(took))]
        fields += [("Error", Plain(error)), ("", "")]
        rows.append([url, field_text(not error), took, error])
    show_report(settings, json, fields, ("ENDPOINT", "HEALTH", "TOOK", "ERROR"), rows)


@click.command("defrag", cls=GoCommand)
@_CLUSTER
@string("--data-dir", text="data directory of a stopped pyetcd member")
@arguments("")
@pass_settings
def defrag(settings: Settings, cluster: bool, data_dir: str) -> None:
    """Defragment an etcd database; pyetcd does not need this."""
    if data_dir:
        check_data_dir(Path(data_dir))
        click.echo(f"finished defragmenting directory {data_dir}, which has no unused space")
        return

    is_complete = True
    for url, _, error, took in ask_endpoints(settings, cluster, maintenance.DefragmentRequest()):
        if error:
            text = f"Failed to defragment etcd member[{url}]. took {took}. ({error})"
            click.echo(text, err=True)
            is_complete = False
        else:
            click.echo(f"Finished defragmenting etcd member[{url}]. took {took}")
    if not is_complete:
        raise Failed(Exit.ERROR)


def check_data_dir(path: Path) -> None:
    """Raise Failed unless `path` is a pyetcd data directory."""
    if probe.exists(path / "member" / "snap" / "db"):
        raise bad_arguments(f"{path} belongs to etcd; use its program etcdutl")
    if not probe.is_dir(path / "member"):
        raise bad_arguments(f"{path} is not a data directory")


def _report(
    settings: Settings,
    is_cluster: bool,
    request: Message,
    purpose: tuple[str, str],
    titles: Sequence[str],
    rows: Callable[[list[tuple[str, Any]]], list[list[str]]],
    fields: Callable[[str, Any], list[tuple[str, object]]] | None = None,
) -> None:
    """Send a request to each endpoint and print the responses. Raises Failed if a request fails.

    `purpose` is a pair: the JSON field name for a response, and the text that follows "Failed to"
    in an error message.
    """
    found: list[tuple[str, Any]] = []
    is_complete = True
    for url, answer, error, _ in ask_endpoints(settings, is_cluster, request):
        if answer is None:
            click.echo(f"Failed to {purpose[1].format(url)} ({error})", err=True)
            is_complete = False
        else:
            found.append((url, answer))
    json = [{"Endpoint": url, purpose[0]: go_fields(response)} for url, response in found]
    listed = None if fields is None else [each for result in found for each in fields(*result)]
    show_report(settings, json, listed, titles, rows(found))
    if not is_complete:
        raise Failed(Exit.ERROR)


def ask_endpoints(settings: Settings, is_cluster: bool, request: Message) -> Iterator[Reply]:
    """Send a request to each endpoint in turn. If `is_cluster`, use all advertised endpoints."""
    targets, user = _find_targets(settings, is_cluster)
    for target in targets:
        yield _ask(settings, target, user, lambda cluster: cluster.execute(request))


class _Target(NamedTuple):
    url: str
    # The member that advertises the URL, or 0 if the user has specified the URL
    member_id: int = 0


def _ask(settings: Settings, target: _Target, user: tuple[str, str], action: Action[Any]) -> Reply:
    url = target.url

    async def act() -> Any:
        async with connect_directly(settings, [url], user) as member:
            if target.member_id and (user[0] or settings.auth_jwt_token):
                await _require_member(member, target)
            return await action(member)

    start = time.monotonic_ns()
    try:
        response, problem = complete(act()), ""
    except (ClientError, TimeoutError) as error:
        response, problem = None, describe(error)
    return Reply(
        endpoint_without_credentials(url), response, problem, to_text(time.monotonic_ns() - start)
    )


async def _require_member(client: ClusterClient, target: _Target) -> None:
    """Raise ClientError if an advertised URL, such as localhost, leads to a different cluster.

    etcd does not serve the public member list, so its members cannot be checked.
    """
    request = EndpointRequest("GET", "/members", is_anonymous=True)
    answer = await client.endpoints.ask(target.url, request)
    try:
        member_ids = [member["id"] for member in json.loads(answer.body)]
    except ValueError, TypeError, KeyError:
        return
    if member_ids and target.member_id not in member_ids:
        raise ClientError(
            "this URL leads to a different cluster, so no credentials were sent; correct the"
            f" --advertise-client-urls of member {target.member_id:x}"
        )


def _find_targets(settings: Settings, is_cluster: bool) -> tuple[list[_Target], tuple[str, str]]:
    urls, user = find(settings)
    if not is_cluster:
        return [*map(_Target, urls)], user

    async def action() -> list[_Target]:
        async with connect_directly(settings, urls, user) as cluster:
            answer = await cluster.execute(MemberListRequest())
        return [_Target(url, member.ID) for member in answer.members for url in member.clientURLs]

    return run_directly(action()), user
