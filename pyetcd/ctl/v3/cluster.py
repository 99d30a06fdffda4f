"""The cluster-wide commands: `member`, `alarm`, `move-leader` and `downgrade`."""

from collections.abc import Iterable
from typing import Any, Final, NoReturn

import click

from pyetcd.base.parsers.urls import UrlError, parse_urls
from pyetcd.client.errors import ClientError, Unavailable
from pyetcd.ctl.grammar import GoCommand, GoGroup, arguments, raw_arguments, string, switch
from pyetcd.ctl.settings import Settings, pass_settings
from pyetcd.ctl.shell import in_quotes
from pyetcd.ctl.v3 import rollback
from pyetcd.ctl.v3.arguments import member_id
from pyetcd.ctl.v3.command import cluster_command
from pyetcd.ctl.v3.connection import (
    ClusterClient,
    bad_arguments,
    connect_directly,
    failure,
    find,
    run_directly,
    with_cluster,
)
from pyetcd.ctl.v3.keys import CONSISTENCY, is_serializable
from pyetcd.ctl.v3.output import (
    Id,
    field_text,
    go_fields,
    header_fields,
    header_of,
    show,
    show_json,
)
from pyetcd.protocol.majority import is_majority
from pyetcd.protocol.messages import Message, maintenance
from pyetcd.protocol.messages import cluster as membership
from pyetcd.protocol.messages.cluster import Member, MemberListRequest, MemberListResponse
from pyetcd.protocol.messages.maintenance import AlarmAction, AlarmType, DowngradeAction

_PEER_URLS: Final = string("--peer-urls", text="comma-separated peer URLs of the member")
_NO_ID: Final = "member ID is not provided"
# The timeout for looking up the ID to suggest when the user passes a member's name instead. It is
# short because otherwise the whole command could time out, which would hide the argument error.
_HINT_SECONDS: Final = 1.0
_IDS: Final = ("cluster_id", "member_id", "ID")
_TITLES: Final = ("ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER")


@click.group("member", cls=GoGroup)
def member() -> None:
    """Manage cluster membership."""


@member.command("list")
@CONSISTENCY
@cluster_command("", None)
async def list_(cluster: ClusterClient, consistency: str) -> None:
    """Print all members."""
    request = MemberListRequest(linearizable=not is_serializable(consistency))
    answer = await cluster.call(request, MemberListResponse)
    rows = [_row(each) for each in answer.members]
    fields = header_fields(answer)
    for each in answer.members:
        fields += _fields(each)
    _show(cluster.settings, answer, map(", ".join, rows), fields=fields, table=(_TITLES, rows))


def _show(settings: Settings, answer: Message, lines: Iterable[str], **forms: Any) -> None:
    """Print a membership response. --hex also applies to the IDs in JSON output."""
    if settings.hex and settings.output == "json":
        show_json(_with_hex_ids(go_fields(answer)))
    else:
        show(settings, answer, lines, **forms)


def _with_hex_ids(value: Any) -> Any:
    match value:
        case dict():
            return {
                name: f"{item:x}" if name in _IDS else _with_hex_ids(item)
                for name, item in value.items()
            }
        case list():
            return [_with_hex_ids(item) for item in value]
        case _:
            return value


def _row(each: Member) -> list[str]:
    return [
        f"{each.ID:x}",
        "started" if each.name else "unstarted",
        each.name,
        ",".join(each.peerURLs),
        ",".join(each.clientURLs),
        field_text(each.isLearner),
    ]


def _fields(each: Member) -> list[tuple[str, object]]:
    return [
        ("ID", Id(each.ID)),
        ("Name", each.name),
        *(("PeerURL", url) for url in each.peerURLs),
        *(("ClientURL", url) for url in each.clientURLs),
        ("IsLearner", each.isLearner),
        ("", ""),
    ]


@member.command("add")
@_PEER_URLS
@switch("--learner", text="add a learner, which does not vote until it is promoted")
@raw_arguments("<name>")
@pass_settings
def add(settings: Settings, args: tuple[str, ...], peer_urls: str, learner: bool) -> None:
    """Add a member, and print the environment variables to start it with."""
    if len(args) != 1:
        urls = [
            f", did you mean --peer-urls={arg}" for arg in args if arg.lower().startswith("http")
        ]
        raise bad_arguments(
            f"too many arguments{''.join(urls)}" if args else "member name not provided"
        )
    peers = _urls(peer_urls)

    async def action(cluster: ClusterClient) -> None:
        answer = await cluster.execute(membership.MemberAddRequest(peers, learner))
        added = answer.member or Member()
        initial = [
            f"{args[0] if each.ID == added.ID else each.name}={url}"
            for each in answer.members
            for url in each.peerURLs
            if each.name or each.ID == added.ID
        ]
        lines = [
            f"Member {added.ID:16x} added{' as learner' if added.isLearner else ''}"
            f" to cluster {header_of(answer).cluster_id:16x}",
            "",
            f"ETCD_NAME={in_quotes(args[0])}",
            f"ETCD_INITIAL_CLUSTER={in_quotes(','.join(initial))}",
            f"ETCD_INITIAL_ADVERTISE_PEER_URLS={in_quotes(','.join(added.peerURLs))}",
            'ETCD_INITIAL_CLUSTER_STATE="existing"',
        ]
        _show(settings, answer, lines)
        voters = [each for each in answer.members if not each.isLearner]
        if not is_majority(len([voter for voter in voters if voter.name]), len(voters)):
            click.echo("the cluster accepts no writes until the new member runs", err=True)

    with_cluster(settings, action)


@member.command("promote")
@cluster_command("<memberID>", _NO_ID)
async def promote(cluster: ClusterClient, id_or_name: str) -> None:
    """Promote a learner to a voting member."""
    member_id = await _member_id(cluster, id_or_name)
    await _change(cluster, membership.MemberPromoteRequest(member_id), "promoted in")


@member.command("remove")
@cluster_command("<memberID>", _NO_ID)
async def remove(cluster: ClusterClient, id_or_name: str) -> None:
    """Remove a member from the cluster; its ID can never join again."""
    member_id = await _member_id(cluster, id_or_name)
    await _change(cluster, membership.MemberRemoveRequest(member_id), "removed from")


@member.command("update")
@_PEER_URLS
@cluster_command("<memberID>", _NO_ID)
async def update(cluster: ClusterClient, id_or_name: str, peer_urls: str) -> None:
    """Change the peer URLs of a member."""
    member_id = await _member_id(cluster, id_or_name)
    request = membership.MemberUpdateRequest(member_id, _urls(peer_urls))
    await _change(cluster, request, "updated in")


async def _change(cluster: ClusterClient, request: Any, done: str) -> None:
    answer = await cluster.execute(request)
    line = f"Member {request.ID:16x} {done} cluster {header_of(answer).cluster_id:16x}"
    _show(cluster.settings, answer, [line])


async def _member_id(cluster: ClusterClient, id_or_name: str) -> int:
    """Parse a member ID. Raises Failed, suggesting the ID if the argument is a member's name."""
    try:
        return member_id(id_or_name)
    except ValueError as error:
        hint = await _hint(cluster, id_or_name)
        raise bad_arguments(f"bad member ID arg ({error}), expecting ID in Hex", hint) from error


async def _refuse_name(cluster: ClusterClient, name: str, wrong: str) -> NoReturn:
    raise bad_arguments(wrong, await _hint(cluster, name))


async def _hint(cluster: ClusterClient, name: str) -> str:
    """Return a hint with the ID of the member called `name`, if there is one."""
    try:
        answer = await cluster.call(
            MemberListRequest(), MemberListResponse, timeout_seconds=_HINT_SECONDS
        )
    except (ClientError, TimeoutError):
        return "see pyetcdctl member list"
    ids = [f"{each.ID:x}" for each in answer.members if each.name == name]
    return f"the ID of {name} is {' or '.join(ids)}" if ids else ""


def _urls(text: str) -> list[str]:
    if not text:
        raise bad_arguments("member peer urls not provided")
    try:
        return list(parse_urls(text.split(","), allow_unix=True))
    except UrlError as error:
        raise failure(error) from error


@click.group("alarm", cls=GoGroup)
def alarm() -> None:
    """List and disarm alarms."""


@alarm.command("list")
@cluster_command("", "alarm list command accepts no arguments")
async def list_alarms(cluster: ClusterClient) -> None:
    """Print the active alarms."""
    _show_alarms(cluster, await cluster.execute(maintenance.AlarmRequest()))


@alarm.command("disarm")
@cluster_command("", "alarm disarm command accepts no arguments")
async def disarm(cluster: ClusterClient) -> None:
    """Disarm all alarms."""
    active = (await cluster.execute(maintenance.AlarmRequest())).alarms
    ended = maintenance.AlarmResponse()
    # A request can disarm only one alarm, so send a separate request for each.
    for each in active:
        request = maintenance.AlarmRequest(AlarmAction.DEACTIVATE, each.memberID, each.alarm)
        answer = await cluster.execute(request)
        ended.header = answer.header
        ended.alarms += answer.alarms
    _show_alarms(cluster, ended)


def _show_alarms(cluster: ClusterClient, answer: maintenance.AlarmResponse) -> None:
    lines, fields = [], header_fields(answer)
    for each in answer.alarms:
        kind = AlarmType(each.alarm)
        lines.append(f"memberID:{each.memberID} alarm:{kind.name} ")
        fields += [("MemberID", Id(each.memberID)), ("AlarmType", kind), ("", "")]
    show(cluster.settings, answer, lines, fields=fields)


@click.command("move-leader", cls=GoCommand)
@arguments("<memberID>", bad_arguments("move-leader command needs 1 argument"))
@pass_settings
def move_leader(settings: Settings, id_or_name: str) -> None:
    """Transfer leadership to another member."""
    try:
        target = member_id(id_or_name)
    except ValueError as error:
        wrong = str(error)
        with_cluster(settings, lambda cluster: _refuse_name(cluster, id_or_name, wrong))

    async def action() -> None:
        errors: dict[str, Exception] = {}
        for url in urls:
            async with connect_directly(settings, [url], user) as cluster:
                try:
                    status = await cluster.execute(maintenance.StatusRequest())
                except (Unavailable, TimeoutError) as error:
                    errors[url] = error
                    continue
                leader = header_of(status).member_id
                if leader == status.leader:
                    await cluster.execute(maintenance.MoveLeaderRequest(target))
                    click.echo(f"Leadership transferred from {leader:x} to {target:x}")
                    return
        if errors.keys() == set(urls):
            raise errors[urls[0]]
        hint = f"no response from {' '.join(errors)}" if errors else ""
        raise bad_arguments(f"no leader endpoint given at [{' '.join(urls)}]", hint)

    urls, user = find(settings)
    run_directly(action())


@click.group("downgrade", cls=GoGroup)
def downgrade() -> None:
    """Check whether a rollback is possible, or manage a downgrade of etcd."""


def _add_downgrade_command(action: DowngradeAction, text: str, usage: str = "<version>") -> None:
    @downgrade.command(action.name.lower(), help=text)
    @raw_arguments(usage)
    @pass_settings
    def command(settings: Settings, args: tuple[str, ...]) -> None:
        if usage and len(args) != 1:
            raise bad_arguments("too many arguments" if args else "TARGET_VERSION not provided")
        if usage and not args[0]:
            raise bad_arguments("target version not provided")
        request = maintenance.DowngradeRequest(action, args[0] if usage else "")

        async def act(cluster: ClusterClient) -> None:
            answer = await cluster.execute(request)
            line = f"Downgrade {action.name.lower()} success, cluster version {answer.version}"
            show(settings, answer, [line])

        with_cluster(settings, act)


downgrade.add_command(rollback.status)
_add_downgrade_command(DowngradeAction.VALIDATE, "Check whether etcd can be downgraded.")
_add_downgrade_command(
    DowngradeAction.ENABLE, "Begin a downgrade of etcd; pyetcd does not need this."
)
_add_downgrade_command(DowngradeAction.CANCEL, "Cancel a downgrade of etcd.", usage="")
