"""The `role add`, `get`, `list`, `remove`, `grant` and `revoke` commands."""

from typing import Final

import click

from pyetcd.client.v2 import Client, ClientError
from pyetcd.client.v2.wire import clean_key
from pyetcd.ctl.grammar import GoGroup, raw_arguments, string, switch
from pyetcd.ctl.settings import Settings, pass_settings
from pyetcd.ctl.v2.connection import (
    NO_ARGUMENTS,
    client_command,
    only,
    plain_error,
    refuse,
    with_client,
)
from pyetcd.protocol.v2_errors import EtcdError

_WRONG_NAME: Final = "Please provide a role name"


@click.group("role", cls=GoGroup)
def role() -> None:
    """Manage roles and their permissions."""


@role.command("add")
@client_command("<role>", _WRONG_NAME)
async def add(client: Client, name: str) -> None:
    """Create a role without permissions."""
    try:
        await client.auth.role(name)
    except ClientError, EtcdError:
        pass  # A missing role is expected. Other errors are left for `add_role` to report.
    else:
        raise refuse(f"Role {name} already exists")
    await client.auth.add_role(name)
    click.echo(f"Role {name} created")


@role.command("get")
@client_command("<role>", _WRONG_NAME)
async def get(client: Client, name: str) -> None:
    """Print a role's permissions."""
    found = await client.auth.role(name)
    click.echo(f"Role: {found.name}")
    for title, patterns in (("KV Read:", found.read), ("KV Write:", found.write)):
        click.echo(title)
        for pattern in patterns:
            click.echo(f"\t{pattern}")


@role.command("list")
@client_command("", NO_ARGUMENTS)
async def list_(client: Client) -> None:
    """Print all roles."""
    for name in await client.auth.roles():
        click.echo(name)


@role.command("remove")
@client_command("<role>", _WRONG_NAME)
async def remove(client: Client, name: str) -> None:
    """Delete a role."""
    await client.auth.remove_role(name)
    click.echo(f"Role {name} removed")


def _add_command(name: str, text: str, done: str) -> None:
    """Register the `grant` or `revoke` command. `done` is "granted" or "revoked"."""

    @role.command(name, help=text)
    @string("--path", text="a key, or a prefix followed by *")
    @switch("--read", text="read access")
    @switch("--write", text="write access")
    @switch("--readwrite", text="read and write access")
    @raw_arguments("<role>")
    @pass_settings
    def command(
        settings: Settings,
        args: tuple[str, ...],
        path: str,
        read: bool,
        write: bool,
        readwrite: bool,
    ) -> None:
        if not path:
            raise refuse("No path specified; please use `-path`")
        if clean_key(path) != path:
            raise refuse(f"Not canonical path; please use `-path={clean_key(path)}`")
        if [read, write, readwrite].count(True) != 1:
            raise refuse("Please specify exactly one of -read, -write or -readwrite")
        role_name = only(args, _WRONG_NAME)

        async def action(client: Client) -> None:
            before = await client.auth.role(role_name)
            change = client.auth.grant_role if name == "grant" else client.auth.revoke_role
            after = await change(
                role_name, read=[] if write else [path], write=[] if read else [path]
            )
            if after == before:
                click.echo(f"Role unchanged; already {done}")
            click.echo(f"Role {role_name} updated")

        with_client(settings, action, failing=plain_error)


_add_command(
    "grant",
    "Grant a role access to a key, or to a prefix such as /app/*.",
    "granted",
)
_add_command("revoke", "Revoke access to a path that was granted.", "revoked")
