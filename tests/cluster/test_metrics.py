"""The alerts that etcd publishes for Prometheus fire for the faults that they are about."""

from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from scripts.harness.processes import Cluster, Member, wait_for

pytestmark = pytest.mark.slow


def metrics(member: Member) -> dict[tuple[str, ...], float]:
    """Return the values by name and labels."""
    text = member.request("GET", "/metrics").body.decode()
    return {
        (sample.name, *sorted(sample.labels.values())): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def failures(member: Member) -> dict[str, float]:
    """Return the numbers of messages that could not be sent, by the ID of their receiver."""
    name = "etcd_network_peer_sent_failures_total"
    return {key[1]: value for key, value in metrics(member).items() if key[0] == name}


def test_lost_members_are_visible_in_metrics_of_the_others(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        leader, (lost, other) = cluster.leader(), cluster.followers()
        assert leader.put("a", "1").status == 201
        before = failures(leader)
        assert len(before) == 2
        lost.kill()
        # etcdMembersDown: the number grows for exactly one member, as long as it is lost.
        for count in (1, 10):
            wait_for(
                lambda count=count: max(failures(leader).values()) >= count + max(before.values()),
                20,
                f"{count} more messages to be lost",
            )
        grown = [name for name, value in failures(leader).items() if value > before[name]]
        assert len(grown) == 1
        # etcdMemberCommunicationSlow: only the leader measures the time, by writes.
        assert leader.put("a", "2").status == 200
        times = metrics(leader)
        name = "etcd_network_peer_round_trip_time_seconds"
        counts = [value for key, value in times.items() if key[0] == f"{name}_count"]
        assert sum(counts) >= 2
        # etcdNoLeader
        assert metrics(leader)["etcd_server_has_leader",] == 1
        other.kill()
        wait_for(
            lambda: metrics(leader)["etcd_server_has_leader",] == 0, 20, "the leader to step down"
        )
