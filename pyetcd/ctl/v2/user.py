"""The `user add`, `get`, `list`, `remove`, `grant`, `revoke` and `passwd` commands."""

from typing import Final

import click

from pyetcd.client.v2 import Client, ClientError
from pyetcd.ctl.grammar import GoGroup, raw_arguments, strings
from pyetcd.ctl.settings import Settings, ask_password, pass_settings, split_user
from pyetcd.ctl.v2.connection import (
    NO_ARGUMENTS,
    client_command,
    only,
    plain_error,
    refuse,
    with_client,
)
from pyetcd.protocol.v2_errors import EtcdError

_WRONG_NAME: Final = "Please provide a username"


@click.group("user", cls=GoGroup)
def user() -> None:
    """Manage users."""


@user.command("add")
@client_command("<user>[:<password>]", _WRONG_NAME, limited=False)
async def add(client: Client, argument: str) -> None:
    """Create a user, prompting for the password if it is not given."""
    name = argument.partition(":")[0]
    try:
        await client.auth.user(name)
    except ClientError, EtcdError:
        pass  # A missing user is expected. Other errors are left for `add_user` to report.
    else:
        raise refuse(f"User {name} already exists")
    name, password = split_user(argument, "New password: ")
    await client.auth.add_user(name, password)
    click.echo(f"User {name} created")


@user.command("get")
@client_command("<user>", _WRONG_NAME)
async def get(client: Client, name: str) -> None:
    """Print a user's roles."""
    await _check_name(client, name)
    found = await client.auth.user(name)
    click.echo(f"User: {found.name}")
    # Print an extra space for each role, as etcdctl does, since scripts may rely on its format.
    click.echo(f"Roles: {' ' * len(found.roles)}{' '.join(found.roles)}")


@user.command("list")
@client_command("", NO_ARGUMENTS)
async def list_(client: Client) -> None:
    """Print all users."""
    for name in await client.auth.users():
        click.echo(name)


@user.command("remove")
@client_command("<user>", _WRONG_NAME)
async def remove(client: Client, name: str) -> None:
    """Delete a user."""
    await _check_name(client, name)
    await client.auth.remove_user(name)
    click.echo(f"User {name} removed")


@user.command("passwd")
@client_command("<user>", _WRONG_NAME, limited=False)
async def passwd(client: Client, name: str) -> None:
    """Change a user's password."""
    await _check_name(client, name)
    await client.auth.user(name)
    await client.auth.set_password(name, ask_password("New password: "))
    click.echo("Password updated")


async def _check_name(client: Client, name: str) -> None:
    """Raise an error if a name may be NAME:PASSWORD, which a request would put in the audit log."""
    if ":" in name and name not in await client.auth.users():
        raise refuse("User does not exist; pass only its name, without a colon and a password")


def _add_command(name: str, text: str) -> None:

    @user.command(name, help=text)
    @strings("--roles", text="role name; can be repeated")
    @raw_arguments("<user>")
    @pass_settings
    def command(settings: Settings, args: tuple[str, ...], roles: tuple[str, ...]) -> None:
        if not roles:
            raise refuse("No roles specified; please use `-roles`")
        user_name = only(args, _WRONG_NAME)

        async def action(client: Client) -> None:
            await _check_name(client, user_name)
            if name == "grant":
                for role in roles:
                    # Check that the role exists; otherwise `user get` would fail after the grant.
                    await client.auth.role(role)
                await client.auth.grant_user(user_name, roles)
            else:
                await client.auth.revoke_user(user_name, roles)
            click.echo(f"User {user_name} updated")

        with_client(settings, action, failing=plain_error)


_add_command("grant", "Grant roles to a user.")
_add_command("revoke", "Revoke roles from a user.")
