"""A member never overstates the time that a TTL has left."""

import asyncio
from itertools import product
from unittest.mock import Mock

import pytest

from pyetcd.protocol.v2_errors import RaftInternal
from pyetcd.server.cluster_clock import IDLE_SECONDS, ClusterClock
from tests.pyetcd.server.applied import NOW, SECOND
from tests.support.virtual_time import virtual

pytestmark = pytest.mark.sources_only("replaces the parts of a member")

# How many seconds the cluster time can be past the last entry. An older leader does not say.
BOUNDS = [None, -1, 0, 2, 60]


def node_with(bound: int | None) -> Mock:
    return Mock(
        core=Mock(latest_cluster_time=lambda: None if bound is None else NOW + bound * SECOND)
    )


@virtual
async def test_estimate_counts_from_the_last_entry_and_never_passes_the_bound():
    for bound, idle in product(BOUNDS, [0, 1, 3, 30]):
        clock = ClusterClock(Mock(time=NOW), Mock(), node_with(bound))
        await asyncio.sleep(1)
        clock.on_applied()
        await asyncio.sleep(idle)
        latest = min(idle, IDLE_SECONDS) if bound is None else max(bound, 0)
        found = [(time - NOW) / SECOND for time in (clock.now(), clock.latest())]
        assert found == pytest.approx([min(idle, IDLE_SECONDS, latest), latest], abs=0.01)
        assert (clock.elsewhere() - NOW) / SECOND == pytest.approx(max(idle, latest), abs=0.01)


@pytest.mark.sampled
@virtual
async def test_result_is_late_by_the_cluster_time_that_may_have_passed_since_its_entry():
    failure = RaftInternal("timed out")
    for bound, delay, deadline, result, refusal in product(
        BOUNDS, [0.5, 1, 3], [0, 7], [None, failure], [None, failure]
    ):
        applier, pending, done = Mock(time=0), Mock(last_sweep=lambda: 9), Mock()
        on_result = ClusterClock(applier, pending, node_with(bound)).timed(done, deadline)
        await asyncio.sleep(delay)
        applier.time, late = NOW, 0
        on_result(result)
        if delay >= 1 and result is None:
            await asyncio.sleep(1)
            applier.time += SECOND
            (confirm,), options = pending.read_index.call_args
            assert options == {"last_sweep": deadline or 9}
            confirm(refusal)
            late = delay + 1 if bound is None else min(delay + 1, max(bound, 0))
        done.assert_called_once_with(result, late)
