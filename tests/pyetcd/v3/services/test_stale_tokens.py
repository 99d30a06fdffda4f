"""A Go client whose stream opens with an invalid token logs in again, and keeps its watches."""

from pyetcd.protocol.v3_errors import UNAVAILABLE
from pyetcd.v3.machine.commands import AddUser, EnableAuth, GrantRole
from pyetcd.v3.services import stale_tokens
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client
from tests.pyetcd.v3.services.watches import create


def test_go_is_asked_to_log_in_until_it_has_shown_that_it_cannot(monkeypatch):
    monkeypatch.setattr(stale_tokens, "MAX_TOKENS", 2)
    cluster = SimulatedCluster(1, start_seconds=1.5)
    client = Client(cluster, cluster.leader)
    for command in (AddUser("root", None), GrantRole("root", "root"), EnableAuth()):
        client.member.server.propose(command, lambda _: None)
    cluster.run(0.2)

    def is_asked_to_log_in(token: str, agent: str = "grpc-go/1.82.1") -> bool:
        call, requests = client.open("Watch.Watch", **{"token": token, "user-agent": agent})
        create(requests)
        cluster.run(0.1)
        if call.ended is None:
            assert [response.canceled for response in call.take()] == [True]
            return False
        assert (call.ended[0], call.take()) == (UNAVAILABLE, [])
        return True

    assert not is_asked_to_log_in("old", "grpc-python/1.86.1")
    assert not is_asked_to_log_in("")
    assert is_asked_to_log_in("old")
    assert is_asked_to_log_in("old")
    cluster.run(stale_tokens.GRACE_SECONDS)
    assert not is_asked_to_log_in("old")
    assert all(map(is_asked_to_log_in, ("second", "third", "old")))
