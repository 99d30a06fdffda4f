"""Starts servers that introduce themselves as earlier releases do."""

from typing import Any

import pytest

from raft import Server
from raft.server import run
from raft.server.membership import members
from raft.server.membership.releases import Release
from raft.testing import Cluster
from raft.transport import Transport


async def restart_as(cluster: Cluster[Any], server_id: int, release: Release) -> Server[Any]:
    """Start a server, after stopping it if it runs. tests/releases runs the real releases."""

    def introduce(recovered: Any) -> str:
        parts = members.introduce(recovered).split("; ")
        older = {Release.FIRST: [], Release.REPORTS: parts[2:], Release.CURRENT: parts}
        return "; ".join(older.get(release, [parts[0], *parts[2:]]))

    def connect(*arguments: Any, **options: Any) -> Transport:
        if release < Release.VERSIONS:
            options["command_version"] = 0
        return Transport(*arguments, **options)

    if server_id in cluster.servers:
        await cluster.stop(server_id)
    urls = {founder: cluster.url(founder) for founder in (1, 2, 3)}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(run, "introduce", introduce)
        patch.setattr(run, "Transport", connect)
        return await cluster.start(server_id, founders=urls)
