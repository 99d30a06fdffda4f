"""The `list` command, which etcdctl does not have, and folder listings for shell completion."""

from collections.abc import AsyncGenerator
from typing import Final

import click

from pyetcd.base.parsers.folder import as_folder
from pyetcd.base.step_size import StepSize
from pyetcd.ctl.grammar import GoCommand
from pyetcd.ctl.v3.arguments import encoded, selected
from pyetcd.ctl.v3.command import cluster_command
from pyetcd.ctl.v3.connection import ClusterClient
from pyetcd.ctl.v3.output import key_text, show
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.rpc import RangeRequest, RangeResponse

# Keys per read request, kept low because all but the first key read from a subfolder are discarded.
_PAGE_KEYS: Final[StepSize] = 200


@click.command("list", cls=GoCommand)
@cluster_command("[key]", "list command takes at most one folder", limited=False)
async def list_(cluster: ClusterClient, folder: str = "") -> None:
    """Print the keys and subfolders directly inside a folder.

    Subfolders end with a slash. Without an argument, print the top level.
    """
    names = [name async for name in children(cluster, as_folder(encoded(folder)))]
    response = RangeResponse(kvs=[KeyValue(name) for name in names], count=len(names))
    show(cluster.settings, response, (key_text(name, cluster.settings.hex) for name in names))


async def children(
    cluster: ClusterClient, prefix: bytes, *, serializable: bool = False
) -> AsyncGenerator[bytes]:
    """Yield the keys under a prefix in order, collapsing each subfolder into a single name."""
    start, end = selected(prefix, prefix=True)
    last = None
    while True:
        request = RangeRequest(start, end, _PAGE_KEYS, serializable=serializable, keys_only=True)
        response = await cluster.call(request, RangeResponse)
        for kv in response.kvs:
            name = child_name(prefix, kv.key)
            # To skip the rest of a subfolder, replace its final "/" with the next character, "0".
            start = kv.key + b"\0" if name == kv.key else name[:-1] + b"0"
            if name != last:
                yield (last := name)
        if not response.more:
            return


def child_name(prefix: bytes, key: bytes) -> bytes:
    """Truncate a key after the first slash that follows `prefix`, ignoring a leading slash."""
    slash = key.find(b"/", max(len(prefix), 1))
    return key if slash < 0 else key[: slash + 1]
