from itertools import product

import pytest

from pyetcd.monitoring.health_checks import HealthChecks
from pyetcd.protocol.v2_errors import RaftInternal
from pyetcd.server.serving import (
    BEHIND,
    DISK_FULL,
    DISK_STALLED,
    FAILED,
    LEARNER,
    NO_LEADER,
    NO_PROGRESS,
    NOT_READY,
    OVERLOADED,
)
from tests.pyetcd.fake_server import FakeServer
from tests.pyetcd.monitoring.health_requests import ask, begin


def test_live_member_need_not_be_ready():
    server = FakeServer(unable=(NO_LEADER,))
    assert begin(server, "/livez").response().body == b"ok\n"
    response = begin(server, "/readyz?exclude=data_corruption&exclude=non_learner").response()
    assert response.status == 503
    assert response.body == (
        b"[+]serializable_read ok\n[-]linearizable_read failed: etcdserver: no leader\n\n"
    )


def test_starting_member_is_live_and_says_what_it_waits_for():
    server = FakeServer(unable=(NOT_READY,))
    assert begin(server, "/livez").response().status == 200
    health, ready = (begin(server, path).response() for path in ("/health", "/readyz"))
    assert health.status == ready.status == 503
    assert health.body == b'{"health":"false","reason":"it is not ready"}\n'
    assert b"[-]linearizable_read failed: etcdserver: it is not ready\n" in ready.body


def test_member_is_ready_when_a_quorum_responds():
    server = FakeServer()
    ready, failed = (begin(server, "/readyz/linearizable_read?verbose") for _ in range(2))
    server.readers[0](None)
    server.readers[1](RaftInternal("etcdserver: request timed out"))
    assert ready.response().body == b"[+]linearizable_read ok\nok\n"
    assert failed.response().status == 503


def test_corrupt_member_and_learner_are_not_ready():
    server = FakeServer(unable=(LEARNER,))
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
    server = FakeServer(unable=(NO_LEADER,))
    assert begin(server, "/health").response().status == 503
    assert begin(server, "/health?serializable=true").response().status == 200


@pytest.mark.parametrize(
    ("reasons", "failing"),
    [
        ((), []),
        ((FAILED, NOT_READY), ["/health", "/readyz", "/livez", "/health?serializable=true"]),
        ((NOT_READY,), ["/health", "/readyz"]),
        ((LEARNER,), ["/readyz"]),
        ((DISK_STALLED,), ["/health"]),
        ((DISK_FULL,), ["/health"]),
        ((NO_LEADER,), ["/health", "/readyz"]),
        ((BEHIND,), ["/health", "/readyz"]),
        ((BEHIND, DISK_FULL), ["/health", "/readyz"]),
        ((NO_PROGRESS,), ["/health", "/readyz"]),
        ((NO_PROGRESS, DISK_FULL), ["/health"]),
        ((OVERLOADED,), ["/health"]),
    ],
)
def test_each_probe_fails_only_for_its_documented_reasons(reasons, failing):
    server = FakeServer(unable=reasons)
    paths = ("/health", "/readyz", "/livez", "/health?serializable=true")
    wires = {path: begin(server, path) for path in paths}
    for confirm in server.readers:
        confirm(None)
    assert [path for path, wire in wires.items() if wire.response().status != 200] == failing


def test_check_results_are_exported_as_metrics():
    server = FakeServer(unable=(LEARNER,))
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


@pytest.mark.parametrize("is_leader", [False, True])
def test_member_is_neither_healthy_nor_ready_if_no_quorum_confirms_a_read(is_leader):
    queries = "", "?serializable=false", "?serializable=", "?exclude=NOSPACE"
    for path, query in product(("/health", "/readyz"), queries):
        server = FakeServer(is_leader=is_leader)
        wire = begin(server, path + query)
        server.readers.pop()(RaftInternal("etcdserver: request timed out"))
        assert wire.response().status == 503


@pytest.mark.parametrize("alarms", [(), ("NOSPACE",), ("CORRUPT",), ("NOSPACE", "CORRUPT")])
def test_probe_ignores_only_the_alarms_that_it_excludes_by_name(alarms):
    words = "", "NOSPACE", "CORRUPT", "data_corruption"
    for excluded in product(words, repeat=2):
        is_healthy = {*alarms} <= {*excluded}
        for path, passes in {
            "/health?": is_healthy,
            "/health?serializable=true&": is_healthy,
            "/readyz?": "CORRUPT" not in alarms or "data_corruption" in excluded,
            "/livez?": True,
        }.items():
            server = FakeServer()
            wire = begin(server, path + "&".join(f"exclude={word}" for word in excluded), *alarms)
            for confirm in server.readers:
                confirm(None)
            assert wire.response().status == (200 if passes else 503)
