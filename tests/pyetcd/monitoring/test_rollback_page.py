"""`/rollback` compares the features in use with what the previous release understands."""

import json
from unittest.mock import Mock

import pytest

from pyetcd.monitoring import rollback
from pyetcd.monitoring.rollback import RollbackPage
from pyetcd.server.used_feature import UsedFeature
from pyetcd.version import PREVIOUS_COMMAND_VERSION, VERSION
from tests.pyetcd.fake_server import FakeServer
from tests.support.http import Wire, request


def page(server: FakeServer) -> dict:
    wire = Wire(RollbackPage(server).get).send(request())
    server.readers[0](None)
    return json.loads(wire.response().body)


@pytest.mark.parametrize(
    ("version", "status"),
    [(PREVIOUS_COMMAND_VERSION, "possible"), (PREVIOUS_COMMAND_VERSION + 1, "impossible")],
)
def test_only_a_feature_that_the_previous_release_lacks_prevents_a_rollback(version, status):
    server = FakeServer()
    server.cluster.used_feature = UsedFeature(version, "Set", 5)
    assert page(server)["status"] == status


@pytest.mark.parametrize(
    ("introduction", "is_heard", "version"),
    [("1.2.3 more", True, "1.2.3"), ("1.2.3", False, ""), ("", True, "")],
)
def test_version_of_a_peer_is_shown_only_while_it_is_connected(introduction, is_heard, version):
    server = FakeServer()
    server.transport = Mock(introduction=lambda _: introduction, hears=lambda _: is_heard)
    assert [member["version"] for member in page(server)["members"]] == [VERSION, version]


@pytest.mark.parametrize(
    ("peer", "target"),
    [("1.9.0", "1.9"), ("1.10.1", "1.9"), ("1.11.0", "1.10"), ("2.0.0", "1.10")],
)
def test_only_a_peer_of_a_later_release_changes_the_target(peer, target, monkeypatch):
    monkeypatch.setattr(rollback, "VERSION", "1.10.0")
    monkeypatch.setattr(rollback, "PREVIOUS_RELEASE", "1.9")
    server = FakeServer()
    server.transport = Mock(introduction=lambda _: peer, hears=lambda _: True)
    assert page(server)["release"] == target


def test_status_is_unknown_if_no_quorum_confirms_the_read_in_time():
    server = FakeServer()
    wire = Wire(RollbackPage(server).get).send(request())
    ((_, time_out),) = server.timers
    time_out()
    assert json.loads(wire.response().body)["status"] == "unknown"


def test_feature_of_this_release_allows_a_rollback_from_a_later_one():
    server = FakeServer()
    server.transport = Mock(introduction=lambda _: "2.100.0", hears=lambda _: True)
    server.cluster.used_feature = UsedFeature(PREVIOUS_COMMAND_VERSION + 1, "Set", 5)
    assert page(server)["status"] == "possible"
