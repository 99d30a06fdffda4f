import pytest

from pyetcd.errors import RaftInternal
from pyetcd.monitoring.health_checks import HealthChecks
from tests.pyetcd.fake_server import FakeServer
from tests.pyetcd.monitoring.health_requests import ask, begin


def test_live_member_need_not_be_ready():
    server = FakeServer(leader=0)
    assert begin(server, "/livez").response().body == b"ok\n"
    response = begin(server, "/readyz?exclude=data_corruption&exclude=non_learner").response()
    assert response.status == 503
    assert response.body == (
        b"[+]serializable_read ok\n[-]linearizable_read failed: etcdserver: no leader\n\n"
    )


def test_starting_member_is_live_and_says_what_it_waits_for():
    server = FakeServer(is_ready=False, start_problem="it cannot reach b")
    assert begin(server, "/livez").response().status == 200
    health, ready = (begin(server, path).response() for path in ("/health", "/readyz"))
    assert health.status == ready.status == 503
    assert health.body == b'{"health":"false","reason":"it cannot reach b"}\n'
    assert b"[-]linearizable_read failed: etcdserver: it cannot reach b\n" in ready.body


def test_member_is_ready_when_a_quorum_responds():
    server = FakeServer()
    ready, failed = (begin(server, "/readyz/linearizable_read?verbose") for _ in range(2))
    server.readers[0](None)
    server.readers[1](RaftInternal("etcdserver: request timed out"))
    assert ready.response().body == b"[+]linearizable_read ok\nok\n"
    assert failed.response().status == 503


def test_corrupt_member_and_learner_are_not_ready():
    server = FakeServer(is_learner=True)
    response = begin(server, "/readyz?exclude=linearizable_read", "CORRUPT").response()
    assert response.status == 503
    assert response.body == (
        b"[-]data_corruption failed: alarm activated: CORRUPT\n[+]serializable_read ok\n"
        b"[-]non_learner failed: not supported for learner\n\n"
    )


def test_alarm_makes_member_unhealthy_unless_it_is_excluded():
    server = FakeServer()
    response = begin(server, "/health", "NOSPACE").response()
    assert response.status == 503
    assert response.body == b'{"health":"false","reason":"ALARM NOSPACE"}\n'
    excluding = begin(server, "/health?exclude=NOSPACE&serializable=true", "NOSPACE").response()
    assert (excluding.status, excluding.body) == (200, b'{"health":"true","reason":""}')


def test_serializable_health_needs_no_leader():
    server = FakeServer(leader=0)
    assert begin(server, "/health").response().status == 503
    assert begin(server, "/health?serializable=true").response().status == 200


@pytest.mark.parametrize(
    ("fault", "failing"),
    [
        ({}, []),
        ({"disk_stalled": True}, ["/health"]),
        ({"disk_full": True}, ["/health"]),
        ({"can_commit": False}, ["/health", "/readyz"]),
        ({"can_commit": False, "disk_full": True}, ["/health"]),
    ],
)
def test_bad_disks_never_fail_a_liveness_probe(fault, failing):
    server = FakeServer()
    vars(server.node.core).update(fault)
    paths = ("/health", "/readyz", "/livez", "/health?serializable=true")
    wires = {path: begin(server, path) for path in paths}
    for confirm in server.readers:
        confirm(None)
    assert [path for path, wire in wires.items() if wire.response().status != 200] == failing


def test_check_results_are_exported_as_metrics():
    server = FakeServer(is_learner=True)
    health = HealthChecks(server, list)
    ask(health, "/health?serializable=true")
    ask(health, "/readyz/non_learner")
    ask(health, "/livez")
    found = {metric.name: dict(metric.rows) for metric in health.metrics()}
    assert found == {
        "etcd_server_health_success": {(): 1},
        "etcd_server_health_failures": {(): 0},
        "etcd_server_healthcheck": {
            ("readyz", "non_learner"): 0,
            ("livez", "serializable_read"): 1,
        },
        "etcd_server_healthchecks_total": {
            ("readyz", "non_learner", "error"): 1,
            ("livez", "serializable_read", "success"): 1,
        },
    }
