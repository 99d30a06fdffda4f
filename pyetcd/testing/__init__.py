"""etcd servers for tests. They run in this process, and keep their data in memory.

    with Server() as etcd:
        connect(etcd.url)
        etcd.advance(30)  # 30-second leases expire now

    with Cluster(3) as cluster:
        cluster.leader.kill()

`pyetcd.pytest_plugin` provides pytest fixtures. See docs/use/testing.md for examples.
"""

import pyetcd.base.system.installation  # noqa: F401 (checks it)
from pyetcd.testing.cluster import Cluster
from pyetcd.testing.link import ClientLink
from pyetcd.testing.next_write import Fault
from pyetcd.testing.server import Server

__all__ = ["Server", "Cluster", "ClientLink", "Fault"]
