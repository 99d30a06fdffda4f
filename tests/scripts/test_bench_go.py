"""The benchmarks on etcd's Go client work with real members, and notice lost leases."""

import shutil

import pytest

from pyetcd.client import Client
from scripts.bench import aged, fleet, go_load, go_requests, logins, restarts
from scripts.bench.members import running_cluster
from scripts.bench.table import Sizes
from scripts.harness import hosts
from scripts.harness.init_cluster import InitCluster
from scripts.harness.processes import COMMAND

pytestmark = [
    pytest.mark.slow,
    pytest.mark.extended,
    pytest.mark.skipif(shutil.which("go") is None, reason="needs Go"),
]


def test_fleet_counts_exactly_the_leases_that_are_gone(monkeypatch):
    monkeypatch.setattr(fleet, "SERVICES_PER_PROCESS", 3)
    with (
        go_load.built("fleet") as program,
        running_cluster(COMMAND) as cluster,
        fleet.fleet(program, cluster, 5) as processes,
        Client(cluster.members[0].client_url) as client,
    ):
        first, *others, last = client.get_prefix("fleet/").kvs
        assert len(others) == 3
        client.lease_revoke(first.lease)
        client.lease_revoke(last.lease)
        assert fleet.count_lost(processes) == 2


def test_rolling_restart_makes_idle_watches_resume_from_old_revisions(monkeypatch, tmp_path):
    if reason := hosts.why_not():
        pytest.skip(reason)
    monkeypatch.setattr(aged, "WRITES_PER_HOUR", 100)
    monkeypatch.setattr(fleet, "SERVICES_PER_PROCESS", 11)
    with (
        go_load.built("fleet") as program,
        InitCluster(tmp_path) as cluster,
        fleet.fleet(program, cluster, 12) as processes,
    ):
        last_idle_revision = restarts.write_other_keys(cluster, hours=1)
        before = {member.process.pid for member in cluster.members}
        resumed = restarts.restart_in_turn(cluster, processes, last_idle_revision).resumed
        assert resumed >= 12
        assert before.isdisjoint(member.process.pid for member in cluster.members)
        # The fresh event has moved every watch past the other writes.
        assert restarts.restart_in_turn(cluster, processes, last_idle_revision).resumed == resumed


def test_each_row_of_requests_has_a_rate_and_a_cpu_time():
    with go_load.built("requests") as program:
        figures = list(go_requests.measure(program, COMMAND, Sizes()))
    assert len(figures) == len(go_requests.ROWS)
    assert all(figure.value and figure.cpu_seconds for figure in figures)


def test_services_with_passwords_count_a_lost_lease_and_register_again():
    with go_load.built("logins") as program, running_cluster(COMMAND) as cluster:
        [member] = cluster.members
        logins.enable_auth(member, users=2)
        with (
            go_load.running(program, "-services=3", "-users=2", member.client_url) as services,
            Client(member.client_url, username="root", password="root") as client,
        ):
            logins.require_calm(services)
            client.lease_revoke(client.get_prefix("services/").kvs[0].lease)
            assert logins.observe(services, 60)[:2] == (1, 0)
            assert len(client.get_prefix("services/").kvs) == 3
