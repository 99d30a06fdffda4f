"""With a broken link, etcd's Go clients keep their leases and watches on every member."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.bench import failover, failover_links
from scripts.harness.processes import OTHER_SERVER
from scripts.soak.namespaces import why_not

ROOT = Path(__file__).parents[2]
REASON = why_not()


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.skipif(OTHER_SERVER, reason="etcd strands the clients of the follower")
@pytest.mark.skipif(not shutil.which("go"), reason="needs Go")
@pytest.mark.skipif(bool(REASON), reason=REASON or "unused")
def test_cut_link_loses_no_lease_and_strands_no_client() -> None:
    command = [sys.executable, "-m", "scripts.bench.failover", "--only", "working disks"]
    output = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout
    row = re.search(r"pyetcd +\S+ s +(\d+) of (\d+) +0 of 9 +(\S+) s", output)
    assert row, output
    failed, requests, watch_pause = map(float, row.groups())
    # A stranded member fails a third of the requests. Both limits allow for a busy machine.
    assert failed < requests / 5
    assert watch_pause < failover_links.FAULT_SECONDS / 2


@pytest.mark.parametrize(
    ("obstacle", "reason"),
    [("needs root", "their setup needs root"), ("", "Go is not installed")],
)
def test_omitted_rows_are_explained(monkeypatch, capsys, obstacle: str, reason: str) -> None:
    monkeypatch.setattr(failover_links, "why_not", lambda: obstacle)
    monkeypatch.setattr(failover, "parse", lambda parser: parser.parse_args(["--only", "one-way"]))
    monkeypatch.setenv("PATH", "")
    failover.main()
    assert capsys.readouterr().out == f"The rows for broken links are omitted, because {reason}.\n"
