"""Starts automatic compaction in a simulated cluster."""

from dataclasses import replace

from pyetcd.config import parse
from pyetcd.v3.compaction import AutoCompaction
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client, set_quota


def start(
    cluster: SimulatedCluster, quota_bytes: int = -1, history_bytes: int = 0, **limits: int
) -> Client:
    """Let all members compact; return a client of the leader."""
    config = replace(parse([], {}), history_bytes=history_bytes, **limits)
    for member in cluster.running():
        set_quota(member, quota_bytes)
        AutoCompaction(member.server, member.v3_state, config).start()
    return Client(cluster, cluster.leader)
