"""Finds a folder's neighbors: keys outside it that share its prefix, such as /apple for /app."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import click

from pyetcd.base.parsers.folder import as_folder
from pyetcd.client.errors import Refused
from pyetcd.ctl.v3.arguments import selected
from pyetcd.ctl.v3.connection import ClusterClient
from pyetcd.ctl.v3.output import counted, quoted
from pyetcd.protocol.messages.rpc import RangeRequest, RangeResponse

_SHOWN_KEYS: Final = 5


def neighbor_ranges(prefix: bytes) -> list[tuple[bytes, bytes]]:
    """Return the ranges of keys that start with `prefix`, except for `prefix` and `prefix/...`."""
    if as_folder(prefix) == prefix:
        return []
    # "0" is the character after "/".
    return [(prefix + b"\0", prefix + b"/"), (prefix + b"0", selected(prefix, prefix=True)[1])]


def warn_about(prefix: bytes, verb: str, keys: Sequence[bytes], count: int) -> None:
    """Print a warning that lists the first few of `count` neighbors."""
    names = ", ".join(map(quoted, keys[:_SHOWN_KEYS])) + (", ..." if count > _SHOWN_KEYS else "")
    outside = f"{counted(count)} outside the folder {quoted(as_folder(prefix))}"
    click.echo(f"Warning: the prefix {quoted(prefix)} {verb} {outside}: {names}", err=True)


async def warn_about_neighbors(
    cluster: ClusterClient, prefix: bytes, verb: str, *, needs_folder: bool = True
) -> None:
    """Warn if a prefix matches keys outside its folder, provided that the user may read them.

    If `needs_folder` is true, warn only if the folder itself exists.
    """

    async def read(key: bytes, end: bytes) -> RangeResponse:
        request = RangeRequest(key, end, limit=_SHOWN_KEYS, keys_only=True)
        return await cluster.call(request, RangeResponse)

    if not (ranges := neighbor_ranges(prefix)):
        return
    with suppress(Refused):
        if needs_folder and not (await read(*selected(as_folder(prefix), prefix=True))).kvs:
            return
        found = [await read(*bounds) for bounds in ranges]
        if keys := [kv.key for response in found for kv in response.kvs]:
            warn_about(prefix, verb, keys, sum(response.count for response in found))
