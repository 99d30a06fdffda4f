"""Configures automatic compaction in a simulated cluster."""

from dataclasses import replace

from scripts.sim.member import SimulatedMember
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client, set_quota


def configure(member: SimulatedMember, **settings: int) -> None:
    """Change the retention policy of a running member."""
    compaction = member.v3_api.compaction
    compaction._config = replace(compaction._config, **settings)


def start(
    cluster: SimulatedCluster, quota_bytes: int = -1, history_bytes: int = 0, **limits: int
) -> Client:
    """Give all members these limits; return a client of the leader."""
    for member in cluster.running():
        set_quota(member, quota_bytes)
        configure(member, history_bytes=history_bytes, **limits)
    return Client(cluster, cluster.leader)
