"""`health` warns while a member's snapshots fail to keep its log short."""

import errno
import json
from urllib.request import urlopen

import pytest

from pyetcd.client import Client
from pyetcd.testing import Server
from raft import DiskStorage
from scripts.harness.processes import wait_for


@pytest.mark.slow
@pytest.mark.sources_only("changes constants")
def test_warning_lasts_until_a_snapshot_succeeds(tmp_path, monkeypatch):
    def warning() -> str:
        with urlopen(f"{server.url}/health/cluster") as page:
            issues = json.load(page)["issues"]
        return "".join(issue["text"] for issue in issues if issue["check"] == "long_log")

    def lack_space(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("pyetcd.server.snapshots.MAX_LOG_BYTES", 100_000)
    monkeypatch.setattr("raft.runtime.snapshot_policy.RETRY_SECONDS", 0.05)
    with Server(f"--data-dir={tmp_path}/data") as server, Client(server.url) as client:
        with monkeypatch.context() as full_disk:
            full_disk.setattr(DiskStorage, "begin_snapshot", lack_space)
            client.put("key", "x" * 60_000)
            assert not warning()
            client.put("key", "x" * 60_000)
            assert "its log keeps growing" in wait_for(warning, 30, "the warning")
        wait_for(lambda: not warning(), 30, "the warning to clear")
