"""The short form of the fault tests, `python -m scripts.soak --short`.

The cluster is plain, because TLS handshakes would cost CI too much CPU time.
"""

import re
import shutil
import subprocess
import sys
import zlib
from pathlib import Path

import pytest

from scripts.harness.processes import OTHER_SERVER
from scripts.soak.namespaces import why_not

ROOT = Path(__file__).parents[2]
REASON = why_not()

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(600),
    pytest.mark.skipif(OTHER_SERVER, reason="starts pyetcd with a faulty disk"),
    pytest.mark.skipif(bool(REASON), reason=REASON or "unused"),
]


def soak(*arguments: str, module: str = "scripts.soak") -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", module, *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


def figure(output: str, name: str) -> int:
    """Return a number of the summary."""
    found = re.search(rf"^{name} +(\d+)", output, re.MULTILINE)
    assert found is not None, f"no {name} in {output}"
    return int(found[1])


def test_short_soak_loses_nothing() -> None:
    """The seed depends on the sources, so that a failure can be repeated."""
    sources = sorted((ROOT / "raft").rglob("*.py")) + sorted((ROOT / "pyetcd").rglob("*.py"))
    seed = zlib.crc32(b"".join(path.read_bytes() for path in sources))
    ended = soak("--short", "--plain", "--seed", str(seed))
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert figure(ended.stdout, "problems") == 0
    # The result means nothing unless every kind of client has taken part.
    assert figure(ended.stdout, "faults injected") == 6
    for kind in ("acknowledged writes", "quorum reads", "watch events", "polled events"):
        assert figure(ended.stdout, f"{kind} checked") > 0
    for kind in ("requests answered", "events received", "locks held"):
        assert figure(ended.stdout, f"v3 {kind}") > 0
    for kind in ("Python", "gRPC", *(["Go"] if shutil.which("go") else [])):
        assert figure(ended.stdout, f"fenced writes by {kind}") > 0


@pytest.mark.extended
def test_soak_detects_stale_reads_lost_writes_and_false_lock_holders() -> None:
    flags = ("--seed", "1", "--fault", "isolate one", "--plain")
    ended = soak(*flags, module="tests.cluster.broken_soak")
    assert ended.returncode == 1, ended.stdout + ended.stderr
    for problem in ("stale quorum reads", "acknowledged writes lost", "problems of v3 clients"):
        assert figure(ended.stdout, problem) > 0
    assert "was told that it holds" in ended.stdout
    (directory,) = re.findall(r"files and logs are in (\S+)", ended.stdout)
    shutil.rmtree(directory)
