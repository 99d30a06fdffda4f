"""The `import` command, which copies the keys of an etcd 0.4 snapshot into a cluster.

The file holds the store either as plain JSON or in etcd 0.4's own format: a checksum line followed
by a JSON object whose `state` is the base64-encoded store. The whole file is validated before
anything is written.
"""

import asyncio
import base64
import json
import math
import posixpath
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import click

from pyetcd.client.v2 import Client, ClientError
from pyetcd.ctl.grammar import GoCommand, arguments, number, string, strings
from pyetcd.ctl.settings import Exit, Failed, Settings, pass_settings
from pyetcd.ctl.v2.connection import describe, refuse, server_error, with_client
from pyetcd.protocol.v2_errors import EtcdError

CLIENTS: Final = 10
# Shorter TTLs are raised to this value, so that keys don't expire during the import.
MIN_TTL_SECONDS: Final = 300
# The ExpireTime value that marks a key as never expiring
PERMANENT: Final = "0001-01-01T00:00:00Z"


class BadSnapshot(Exception):
    """The file is damaged or is not an etcd 0.4 snapshot."""


@dataclass(frozen=True, slots=True)
class Copy:
    """A key to copy from the snapshot into the cluster."""

    key: str
    value: str
    # Seconds left; 0 if the key does not expire, and negative if it has expired already.
    ttl: int


@click.command("import", cls=GoCommand)
@string("--snap", text="etcd 0.4 snapshot file")
@strings("--hidden", text="hidden directory to import; can be repeated")
@number("-c", "--clients", default=CLIENTS, text="number of concurrent writes")
@arguments("")
@pass_settings
def import_(settings: Settings, snap: str, hidden: tuple[str, ...], clients: int) -> None:
    """Import the keys of an etcd 0.4 snapshot."""
    if not snap:
        click.echo("no snapshot file provided (use --snap)")
        raise Failed(Exit.BAD_ARGUMENTS)
    try:
        data = Path(snap).read_bytes()
    except OSError:
        click.echo(f"cannot read snapshot file {snap}")
        raise Failed(Exit.BAD_ARGUMENTS) from None
    try:
        copies = list(read_snapshot(data, hidden, datetime.now(UTC)))
    except BadSnapshot as error:
        raise server_error(error) from error
    click.echo(f"starting to import snapshot {snap} with {clients} clients")

    async def action(client: Client) -> None:
        source = iter(copies)
        try:
            async with asyncio.TaskGroup() as group:
                for _ in range(max(clients, 1)):
                    group.create_task(copy_keys(client, source))
        except ExceptionGroup as failures:
            # The first error aborts the import.
            raise failures.exceptions[0] from None

    with_client(settings, action, limited=False)
    click.echo(f"finished importing {len(copies)} keys")


async def copy_keys(client: Client, source: Iterator[Copy]) -> None:
    """Write the keys from `source`, an iterator that is shared by concurrent workers."""
    for copy in source:
        click.echo(f"copying key: {copy.key}", err=True)
        ttl = copy.ttl
        if ttl and ttl < MIN_TTL_SECONDS:
            click.echo(f"extending key {copy.key}'s ttl to {MIN_TTL_SECONDS} seconds", err=True)
            ttl = MIN_TTL_SECONDS
        try:
            await client.set(copy.key, copy.value, ttl_seconds=ttl or None)
        except (ClientError, EtcdError) as error:
            raise refuse(f"failed to copy key: {describe(error)}") from error


def read_snapshot(data: bytes, hidden: tuple[str, ...], now: datetime) -> Iterator[Copy]:
    """Yield the keys of a snapshot, including those of the given hidden directories."""
    root = store_of(data).get("Root")
    yield from keys_of(root, "/", now)
    for name in hidden:
        node, path = root, posixpath.normpath("/" + name.strip("/"))
        for part in path.strip("/").split("/"):
            node = (node.get("Children") or {}).get(part) if isinstance(node, dict) else None
        if node is None:
            raise BadSnapshot(f"100: Key not found ({path}) [0]")
        yield from keys_of(node, path, now)


def store_of(data: bytes) -> dict[str, Any]:
    line, _, rest = data.partition(b"\n")
    if len(line) == 8 and rest.startswith(b"{"):
        if f"{zlib.crc32(rest):08x}".encode() != line.lower():
            raise BadSnapshot("the checksum of the snapshot does not match")
        try:
            data = base64.b64decode(parse_object(rest).get("state") or b"", validate=True)
        except TypeError, ValueError:
            raise BadSnapshot("the snapshot holds no store") from None
    return parse_object(data)


def parse_object(data: bytes) -> dict[str, Any]:
    try:
        value = json.loads(data)
    except ValueError, RecursionError:
        raise BadSnapshot("the file is not an etcd 0.4 snapshot") from None
    if not isinstance(value, dict):
        raise BadSnapshot("the file is not an etcd 0.4 snapshot")
    return value


def keys_of(node: Any, path: str, now: datetime) -> Iterator[Copy]:
    """Yield the keys below a node in sorted order, skipping hidden keys."""
    if not isinstance(node, dict):
        raise BadSnapshot(f"the snapshot has no node at {path}")
    children, value = node.get("Children"), node.get("Value")
    if children is None and path != "/":
        if not isinstance(value, str):
            raise BadSnapshot(f"the value of {path} is not a string")
        yield Copy(path, value, ttl_of(node, path, now))
        return
    if not isinstance(children or {}, dict):
        raise BadSnapshot(f"the children of {path} are not an object")
    click.echo(f"entering dir: {path}", err=True)
    for name, child in sorted((children or {}).items()):
        if not name.startswith("_"):
            yield from keys_of(child, posixpath.join(path, name), now)


def ttl_of(node: dict[str, Any], path: str, now: datetime) -> int:
    """Return a node's remaining TTL, as defined for `Copy.ttl`."""
    text = node.get("ExpireTime", PERMANENT)
    if text == PERMANENT:
        return 0
    try:
        left = (datetime.fromisoformat(text) - now).total_seconds()
    except TypeError, ValueError:
        raise BadSnapshot(f"{path} expires at {text}, which is not a valid time") from None
    return math.ceil(left) or -1
