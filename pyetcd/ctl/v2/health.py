"""The `cluster-health` command."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

import click

from pyetcd.client.errors import NotEtcd
from pyetcd.client.v2 import Client, ClientError, Member, Unavailable
from pyetcd.ctl.grammar import GoCommand, arguments, switch
from pyetcd.ctl.settings import Exit, Failed, Settings, pass_settings
from pyetcd.ctl.v2.connection import server_error, with_client
from pyetcd.ctl.v3.connection import ClusterClient
from pyetcd.protocol.messages.cluster import MemberListRequest, MemberListResponse

CHECK_SECONDS: Final = 10
# The pause between polls with `--wait`, and how long a poll may take before the next one starts.
WAIT_SECONDS: Final = 0.3
LOOK_SECONDS: Final = 1.0

# A callback that receives each line of a health report
Report = Callable[[str], None]


@click.command("cluster-health", cls=GoCommand)
@switch("--wait", text="first wait until all members are healthy")
@switch("--forever", text=f"repeat the check every {CHECK_SECONDS} seconds until Ctrl-C")
@arguments("")
@pass_settings
def cluster_health(settings: Settings, wait: bool, forever: bool) -> None:
    """Check that each member is healthy, or wait until all are.

    The exit code is 5 if no member is healthy.
    """

    async def action(client: Client) -> None:
        if wait:
            await wait_healthy(settings, client)
        try:
            members = await list_members(settings, client)
        except ClientError as error:
            click.echo("cluster may be unhealthy: failed to list members")
            raise server_error(error) from error
        while True:
            healthy = await count_healthy(client, members, click.echo)
            click.echo("cluster is healthy" if healthy else "cluster is unhealthy")
            if not forever:
                if not healthy:
                    raise Failed(Exit.NOT_HEALTHY)
                return
            click.echo(f"\nnext check after {CHECK_SECONDS} second...\n")
            await asyncio.sleep(CHECK_SECONDS)

    try:
        with_client(settings, action, sync=False, limited=False)
    except KeyboardInterrupt:
        if not forever:
            raise


async def wait_healthy(settings: Settings, client: Client) -> None:
    """Wait until all members are healthy; print each new report to stderr."""
    printed: list[str] = []

    async def look() -> bool:
        report: list[str] = []
        try:
            members = await list_members(settings, client)
            if await count_healthy(client, members, report.append) == len(members):
                return True
        except ClientError as error:
            report.append(str(error))
        if report != printed:
            click.echo("\n".join(["waiting for all members to be healthy", *report]), err=True)
            printed[:] = report
        return False

    looks: set[asyncio.Task[bool]] = set()
    try:
        while True:
            # Start a new poll even if earlier ones are pending, since they may be stuck on a stale
            # connection to a machine that has rebooted.
            looks.add(asyncio.create_task(look()))
            ended, looks = await asyncio.wait(
                looks, timeout=LOOK_SECONDS, return_when=asyncio.FIRST_COMPLETED
            )
            if any(one.result() for one in ended):
                return
            if ended:
                await asyncio.sleep(WAIT_SECONDS)
    finally:
        for one in looks:
            one.cancel()


async def list_members(settings: Settings, client: Client) -> Sequence[Member]:
    """Return the members, falling back to v3 for etcd 3.6 and later, which lack the v2 API."""
    try:
        return await client.members.list()
    except NotEtcd:
        # Connect anonymously if getting the password would mean prompting the user a second time.
        user = settings.find_user() if settings.has_password else ("", "")
        async with ClusterClient(settings, client.endpoints, user) as cluster:
            answer = await cluster.call(MemberListRequest(), MemberListResponse)
    return [
        Member(f"{member.ID:x}", member.name, tuple(member.peerURLs), tuple(member.clientURLs))
        for member in answer.members
    ]


async def count_healthy(client: Client, members: Sequence[Member], report: Report) -> int:
    """Ask all members for their health, and return how many are healthy."""
    count = 0
    for member in members:
        if not member.client_urls:
            report(f"member {member.id} is unreachable: no available published client urls")
            continue
        answer = await ask(client, member, report)
        if answer is None:
            urls = " ".join(member.client_urls)
            report(f"member {member.id} is unreachable: [{urls}] are all unreachable")
            continue
        is_healthy, url = answer
        word = "healthy" if is_healthy else "unhealthy"
        report(f"member {member.id} is {word}: got {word} result from {url}")
        count += is_healthy
    return count


async def ask(client: Client, member: Member, report: Report) -> tuple[bool, str] | None:
    """Return a member's health and the URL that responded, or None if none did."""
    for url in member.client_urls:
        try:
            return await client.healthy(url), url
        except ClientError as error:
            reason = error.attempts[0].reason if isinstance(error, Unavailable) else error
            report(f"failed to check the health of member {member.id} on {url}: {reason}")
    return None
