"""The clients of a member with a slow or hung disk are served at the speed of the quorum."""

import pytest

from raft.sim import MILLISECOND, SECOND
from tests.pyetcd.server.cluster import SimulatedCluster, propose, put, read


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("hangs", [False, True])
@pytest.mark.parametrize("leads", [False, True])
def test_bad_disk_delays_only_the_first_write(leads: bool, hangs: bool) -> None:
    cluster = SimulatedCluster(probe_disk=True, max_inflight_messages=4, slow_us=700 * MILLISECOND)
    member = cluster.leader if leads else cluster.followers[0]
    member.process.slow_until, member.process.storage.hangs = 1000 * SECOND, hangs
    first = propose(member, put("/first"))
    cluster.run(0.3)
    assert first
    for number in range(30):
        written, confirmed = propose(member, put("/key", str(number))), read(member)
        cluster.run(0.03)
        assert (written[0].node.value, confirmed) == (str(number), [None])
