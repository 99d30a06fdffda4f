"""The `auth enable` and `auth disable` commands."""

from http import HTTPStatus

import click

from pyetcd.client.errors import ClientError, Refused
from pyetcd.client.v2 import Client
from pyetcd.ctl.grammar import GoGroup, arguments
from pyetcd.ctl.settings import Settings, pass_settings
from pyetcd.ctl.v2.connection import (
    NO_ARGUMENTS,
    client_command,
    plain_error,
    refuse,
    with_client,
)
from pyetcd.ctl.v3.connection import connect_directly
from pyetcd.protocol.messages.auth_service import AuthStatusRequest, AuthStatusResponse
from pyetcd.protocol.open_access import GUESTS_ARE_ADMITTED, V3_IS_OPEN


@click.group("auth", cls=GoGroup)
def auth() -> None:
    """Enable or disable authentication."""


@auth.command("enable")
@arguments("", refuse(NO_ARGUMENTS))
@pass_settings
def enable(settings: Settings) -> None:
    """Enable authentication; the user root must exist."""

    async def action(client: Client) -> None:
        are_guests_admitted = await _are_guests_admitted(client)
        await client.auth.enable()
        click.echo("Authentication Enabled")
        if are_guests_admitted:
            click.echo(f"Warning: {GUESTS_ARE_ADMITTED}", err=True)
        if await _is_v3_open(settings, client):
            click.echo(f"Warning: {V3_IS_OPEN}", err=True)

    with_client(settings, action, failing=plain_error)


async def _are_guests_admitted(client: Client) -> bool:
    """Return whether the guest role can write all keys, or will be created with that access."""
    try:
        return "/*" in (await client.auth.role("guest")).write
    except Refused as error:
        return error.status == HTTPStatus.NOT_FOUND
    except ClientError:
        return False  # If the error persists, the caller's next request will report it.


async def _is_v3_open(settings: Settings, client: Client) -> bool:
    """Return whether the cluster serves the v3 API without authentication."""
    try:
        async with connect_directly(settings, client.endpoints, ("", "")) as cluster:
            return not (await cluster.call(AuthStatusRequest(), AuthStatusResponse)).enabled
    except ClientError:
        return False


@auth.command("disable")
@client_command("", NO_ARGUMENTS)
async def disable(client: Client) -> None:
    """Disable authentication, so that everyone may read and write everything."""
    await client.auth.disable()
    click.echo("Authentication Disabled")
