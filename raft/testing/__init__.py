"""In-memory clusters in virtual time, for testing programs that use `raft.Server`.

    from raft.testing import Cluster, virtual_time

    @virtual_time
    async def test_total_survives_a_crash():
        async with Cluster(Counter) as cluster:
            await cluster.servers[1].propose(b"5")
            cluster.crash(1)
            await asyncio.sleep(60)
            assert await cluster.servers[2].propose(b"1") == 6

The servers run the production code; only their clocks, disks, network and threads are simulated.
Idle time is skipped, so a minute takes a fraction of a second. See raft/README.md.

- `virtual_time` runs a test in `VirtualLoop`.
- `cluster` starts the servers and injects faults.
- `network` connects the servers in memory. The simulated disks come from `raft.sim`.
"""

from raft.testing.cluster import Cluster
from raft.testing.virtual_time import VirtualLoop, virtual_time

__all__ = ["Cluster", "virtual_time", "VirtualLoop"]
