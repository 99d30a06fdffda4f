"""The benchmarks cut the power at the longest log, and notice a member that cannot restart."""

import pytest

from scripts.bench import power_cut
from scripts.bench.members import new_cluster
from scripts.harness import memory_limit
from scripts.harness.processes import COMMAND

pytestmark = [pytest.mark.slow, pytest.mark.extended]


def test_each_load_ends_with_a_log_that_must_be_replayed():
    with new_cluster([*COMMAND, "--snapshot-count=5000"]) as cluster:
        cluster.start()
        [member] = cluster.members
        member.request("POST", "/v3/kv/put", body={"key": "eA==", "value": "eHh4" * 400_000})
        _, worst = power_cut.measure(cluster)
        assert member.log.count("replaying") >= len(worst) == len(power_cut.LOADS)


def test_limit_is_enforced():
    if reason := memory_limit.why_not():
        pytest.skip(reason)
    with (
        new_cluster(COMMAND) as cluster,
        memory_limit.enforced(cluster.members[0], 8),
        pytest.raises(RuntimeError, match="exited with -9"),
    ):
        power_cut.restart(cluster)
