"""With a broken link, etcd's Go clients keep their leases and watches on every member."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.harness.bad_disk import HAS_STRACE
from scripts.harness.processes import OTHER_SERVER
from scripts.soak.namespaces import why_not

ROOT = Path(__file__).parents[2]
REASON = why_not()


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.skipif(OTHER_SERVER, reason="etcd strands the clients of the follower")
@pytest.mark.skipif(not shutil.which("go"), reason="needs Go")
@pytest.mark.skipif(bool(REASON), reason=REASON or "unused")
@pytest.mark.skipif(not HAS_STRACE, reason="needs strace")
def test_cut_link_loses_no_lease_and_strands_no_client(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "scripts.bench.failover", "--only", "cut link"]
    subprocess.run([*command, "--libraries", "Go", "--results", tmp_path], cwd=ROOT, check=True)
    (saved,) = tmp_path.rglob("outcomes.json")
    outcome = json.loads(saved.read_text())["Go"]
    assert outcome["lost_leases"] == outcome["missed_events"] == 0
    # A stranded member fails two requests of each client.
    assert outcome["failed_requests"] < 6
    # A watch that is closed, or silent for all 12 seconds of the fault, has no "missed" events.
    assert outcome["watch_pause"] < 10
