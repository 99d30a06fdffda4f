"""The commands that read and write keys and directories."""

from collections.abc import Awaitable, Callable
from functools import wraps
from typing import Any, Final

import click

from pyetcd.client.errors import NotEtcd
from pyetcd.client.v2 import Client, Event, Node
from pyetcd.ctl.grammar import (
    GoCommand,
    arguments,
    number,
    raw_arguments,
    string,
    switch,
    whole_seconds,
)
from pyetcd.ctl.settings import (
    Exit,
    Failed,
    Settings,
    is_v2_selected,
    pass_settings,
    read_value,
)
from pyetcd.ctl.v2.connection import Action, bad_arguments, error_text, with_client
from pyetcd.ctl.v2.other_api import note_on_v3, v3_command
from pyetcd.ctl.v2.output import show_event
from pyetcd.protocol.v2_errors import KeyNotFound

TTL_TEXT: Final = "seconds until the key expires"


def _write_command(
    name: str, *, has_value: bool
) -> Callable[[Callable[..., Awaitable[Event]]], Any]:
    """Turn a write coroutine into a command. The result is printed unless it is a directory."""

    def decorate(write: Callable[..., Awaitable[Event]]) -> Any:
        @raw_arguments("<key> <value>" if has_value else "<key>")
        @pass_settings
        @wraps(write)
        def command(settings: Settings, /, args: tuple[str, ...], **flags: Any) -> None:
            key = first(args)
            if has_value:
                flags["value"] = _value(args)

            async def action(client: Client) -> None:
                event = await write(client, key, **flags)
                if not event.node.is_dir:
                    show_event(event, settings.output)
                if not is_v2_selected():
                    await _note(settings, client, name, key)

            _on_key(settings, name, key, action)

        return command

    return decorate


@click.command("get", cls=GoCommand)
@switch("--sort", text="sort the keys of a directory")
@switch("--quorum", text="linearizable read, which sees all acknowledged writes")
@raw_arguments("<key>")
@pass_settings
def get(settings: Settings, args: tuple[str, ...], sort: bool, quorum: bool) -> None:
    """Print the value of a key."""
    key = first(args)

    async def action(client: Client) -> None:
        event = await client.get(key, in_order=sort, quorum=quorum)
        if event.node.is_dir:
            raise Failed(Exit.BAD_ARGUMENTS, f"{event.node.key or '/'}: is a directory\n")
        show_event(event, settings.output)

    _on_key(settings, "get", key, action)


@click.command("ls", cls=GoCommand)
@switch("--sort", text="sort the keys of a directory")
@switch("--recursive", text="also print the keys of all subdirectories")
@switch("-p", "slash", text="append a slash to directories")
@switch("--quorum", text="linearizable read, which sees all acknowledged writes")
@arguments("[key]")
@pass_settings
def ls(
    settings: Settings, key: str = "/", *, sort: bool, recursive: bool, slash: bool, quorum: bool
) -> None:
    """Print the keys in a directory."""

    async def action(client: Client) -> None:
        event = await client.get(key, recursive=recursive, in_order=sort, quorum=quorum)
        if settings.output == "json":
            show_event(event, settings.output)
            return
        if not event.node.is_dir:
            click.echo(event.node.key)
        for name in names_below(event.node, "/" if slash else ""):
            click.echo(name)
        if not event.node.nodes:
            await _note(settings, client, "ls", key)

    _on_key(settings, "ls", key, action)


@click.command("set", cls=GoCommand)
@whole_seconds("--ttl", text=TTL_TEXT)
@string("--swap-with-value", text="set the key only if it has this value")
@number("--swap-with-index", text="set the key only if it has this modified index")
@_write_command("set", has_value=True)
async def set_(
    client: Client, key: str, value: str, ttl: int, swap_with_value: str, swap_with_index: int
) -> Event:
    """Set a v2 key. To read it, run `ETCDCTL_API=2 pyetcdctl get KEY`.

    If the value is omitted, it is read from stdin. If the value starts with a dash, put two dashes
    before the key: `set -- KEY VALUE`.
    """
    return await client.set(
        key,
        value,
        ttl_seconds=positive(ttl),
        prev_value=swap_with_value or None,
        prev_index=swap_with_index or None,
    )


@click.command("mk", cls=GoCommand)
@switch("--in-order", text="create a sequentially numbered key in the directory <key>")
@whole_seconds("--ttl", text=TTL_TEXT)
@_write_command("mk", has_value=True)
async def mk(client: Client, key: str, value: str, in_order: bool, ttl: int) -> Event:
    """Create a key, failing if it already exists."""
    if in_order:
        return await client.create_in_order(key, value, ttl_seconds=positive(ttl))
    return await client.set(key, value, ttl_seconds=positive(ttl), prev_exist=False)


@click.command("update", cls=GoCommand)
@whole_seconds("--ttl", text=TTL_TEXT)
@_write_command("update", has_value=True)
async def update(client: Client, key: str, value: str, ttl: int) -> Event:
    """Change the value of an existing key."""
    return await client.set(key, value, ttl_seconds=positive(ttl), prev_exist=True)


def _directory_command(name: str, text: str, prev_exist: bool | None) -> click.Command:

    @click.command(name, cls=GoCommand, help=text)
    @whole_seconds("--ttl", text=TTL_TEXT)
    @raw_arguments("<key>")
    @pass_settings
    def command(settings: Settings, args: tuple[str, ...], ttl: int) -> None:
        key = first(args)

        async def action(client: Client) -> None:
            await client.set_dir(key, ttl_seconds=positive(ttl), prev_exist=prev_exist)

        with_client(settings, action)

    return command


mkdir: Final = _directory_command(
    "mkdir", "Create a directory, failing if it already exists.", False
)
setdir: Final = _directory_command("setdir", "Create a directory, or change its TTL.", None)
updatedir: Final = _directory_command("updatedir", "Change the TTL of an existing directory.", True)


@click.command("rm", cls=GoCommand)
@switch("--dir", "is_dir", text="also delete an empty directory")
@switch("--recursive", text="delete a directory with all its keys")
@string("--with-value", text="delete the key only if it has this value")
@number("--with-index", text="delete the key only if it has this modified index")
@_write_command("rm", has_value=False)
async def rm(
    client: Client, key: str, is_dir: bool, recursive: bool, with_value: str, with_index: int
) -> Event:
    """Delete a key or a directory."""
    return await client.delete(
        key,
        is_dir=is_dir,
        recursive=recursive,
        prev_value=with_value or None,
        prev_index=with_index or None,
    )


@click.command("rmdir", cls=GoCommand)
@_write_command("rmdir", has_value=False)
async def rmdir(client: Client, key: str) -> Event:
    """Delete an empty directory or a key."""
    return await client.delete(key, is_dir=True)


def _on_key(settings: Settings, command: str, key: str, action: Action) -> None:
    """Run an action, and print a note if `key` is missing from the v2 API but exists in v3."""

    async def act(client: Client) -> None:
        try:
            await action(client)
        except KeyNotFound:
            await _note(settings, client, command, key)
            raise
        except NotEtcd as error:
            typed = v3_command(command, key)
            hint = (
                "The server may have no v2 API, like etcd 3.6 and later. In that case, run:"
                f" {typed}\n"
            )
            raise Failed(Exit.SERVER_ERROR, error_text(error) + hint) from error

    with_client(settings, act)


async def _note(settings: Settings, client: Client, command: str, key: str) -> None:
    if note := await note_on_v3(settings, client.endpoints, command, key):
        click.echo(note, err=True)


def names_below(node: Node, slash: str) -> list[str]:
    """Return all keys below a directory, each directory before its children."""
    names = []
    for child in node.nodes:
        names.append(child.key + (slash if child.is_dir else ""))
        names += names_below(child, slash)
    return names


def first(args: tuple[str, ...]) -> str:
    if not args:
        raise bad_arguments("key required")
    return args[0]


def _value(args: tuple[str, ...]) -> str:
    """Return the argument after the key, or else read the value from stdin."""
    if len(args) > 1:
        return args[1]
    value = read_value().decode(errors="surrogateescape")
    if not value:
        raise bad_arguments("value required")
    return value


def positive(ttl: int) -> int | None:
    return ttl if ttl > 0 else None
