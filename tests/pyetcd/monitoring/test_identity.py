"""A member's verdict has what `health` needs to tell clusters and histories apart."""

import json
import time
from urllib.request import urlopen

import pytest

from pyetcd.testing import Server
from raft.runtime.history_check import HistoryCheck
from scripts.harness.processes import free_port

pytestmark = pytest.mark.slow


def verdict_of(server: Server) -> dict:
    with urlopen(f"{server.url}/health/cluster") as page:
        return json.load(page)


def test_start_time_stays_the_same_while_the_member_runs():
    before = time.time()
    with Server() as server:
        first, second = (verdict_of(server)["start_times"] for _ in range(2))
    assert second == pytest.approx(first, abs=0.001)
    assert [*first.values()] == pytest.approx([before], abs=60)


@pytest.mark.sources_only("replaces a property")
def test_peer_with_another_history_is_reported(monkeypatch):
    with Server() as server:
        added = server.client.member_add([f"http://127.0.0.1:{free_port()}"], is_learner=True)
        monkeypatch.setattr(HistoryCheck, "forked_peers", [added.id])
        checks = [issue["check"] for issue in verdict_of(server)["issues"]]
    assert "different_histories" in checks
