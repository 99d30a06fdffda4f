"""A follower keeps serving its clients while its link to the leader is down, and health says so."""

import re
from functools import partial

import pytest

from pyetcd.client import Client
from pyetcd.ctl.main import run
from scripts.harness.page import manual_page, missing_lines
from scripts.harness.processes import wait_for
from tests.cluster.cables import cabled_cluster

pytestmark = pytest.mark.slow

PATIENCE_SECONDS = 40
[DOCUMENTED_WARNING] = re.findall(r"warning: The link .*", manual_page("monitoring.md"))


def metric(member, name):
    page = member.request("GET", "/metrics").body.decode()
    return sum(map(int, re.findall(rf"^{name}\b\S* (\S+)$", page, re.MULTILINE)))


def wait_for_verdict(member, tolerance, expected):
    """Wait until the member's verdict has this tolerance, and exactly the expected problems."""

    def is_expected():
        verdict = member.request("GET", "/health/cluster").json()
        # The disk of a busy machine may really be slow.
        texts = [
            issue["text"]
            for issue in verdict["issues"]
            if issue["check"] not in ("slow_disk", "cpu")
        ]
        return (verdict["failure_tolerance"], texts) == (tolerance, expected)

    wait_for(is_expected, PATIENCE_SECONDS, f"{member.name} to report {expected}")


def check_serves(member, other):
    with (
        Client(member.client_url) as client,
        Client(other.client_url) as writer,
        client.watch("key", wait_seconds=PATIENCE_SECONDS) as events,
    ):
        client.put("key", "own")
        writer.put("key", "other")
        assert client.get_value("key") == b"other"
        assert [next(events).kv.value for _ in range(2)] == [b"own", b"other"]
    lease = member.request("POST", "/v3/lease/grant", body={"TTL": 60}).json()["ID"]
    renew = partial(member.request, "POST", "/v3/lease/keepalive", body={"ID": lease})
    wait_for(lambda: renew().json()["result"]["TTL"] == "60", what="a renewal that is not late")
    assert member.request("GET", "/readyz").status == 200


def check_relay_is_not_removed(cluster, relay_id, reason):
    for member in cluster.members:
        v2 = member.request("DELETE", f"/v2/members/{relay_id:x}")
        v3 = member.request("POST", "/v3/cluster/member/remove", body={"ID": relay_id})
        assert (v2.status, v3.status) == (409, 400)
        assert reason in v2.json()["message"]
        assert reason in v3.json()["message"]


def test_follower_serves_through_a_relay_that_stays_until_the_link_is_repaired(capsys):
    with cabled_cluster() as (cluster, cables):
        leader, (follower, relay) = cluster.leader(), cluster.followers()
        first, second = sorted([leader.name, follower.name])
        status = relay.request("POST", "/v3/maintenance/status", body={}).json()
        relay_id = int(status["header"]["member_id"])
        for cut, ends in (
            ({(follower, leader), (leader, follower)}, f"between {first} and {second}"),
            ({(follower, leader)}, f"from {follower.name} to {leader.name}"),
        ):
            cables.cut(*cut)
            warning = f"The link {ends} is down, so {relay.name} relays its messages."
            for member in cluster.members:
                wait_for_verdict(member, 0, [warning])
            check_relay_is_not_removed(cluster, relay_id, f"between {first} and {second} is down")
            check_serves(follower, relay)
            for member in cluster.members:
                assert metric(member, "pyetcd_server_failure_tolerance") == 0
            assert metric(follower, "pyetcd_network_relayed_peers") == 1
            assert run(["--endpoints", follower.client_url, "health"]) == 1
            report = capsys.readouterr().out
            assert warning in report
            if len(cut) == 2:
                assert not missing_lines(DOCUMENTED_WARNING, report, is_sample=True)
                follower.kill()
                follower.start()
                follower.wait_serving()

            cables.cut()
            wait_for_verdict(follower, 1, [])
            assert metric(follower, "pyetcd_network_relayed_peers") == 0

        remove = ["--endpoints", leader.client_url, "member", "remove", f"{relay_id:x}"]
        # The relay's tunnels close a moment after the other members have left them.
        wait_for(lambda: run(remove) == 0, PATIENCE_SECONDS, "the removal of the relay")
        check_serves(follower, leader)
