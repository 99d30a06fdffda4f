"""Causes outages, and looks for the log lines of the members on the page for users."""

import re
import ssl
from pathlib import Path

import pytest

from scripts.harness.faketime import LIBFAKETIME
from scripts.harness.processes import OTHER_SERVER, Cluster, Member, request, wait_for
from scripts.harness.small_disk import MEGABYTES, fill_log, small_disk
from tests.cluster.clocks import Clocks
from tests.cluster.tls import Files, secured

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "errors.md"
# A clock without a battery begins in 1970, and the certificates of the tests in 2000.
FORTY_YEARS = 40 * 365 * 86_400

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(180),
    pytest.mark.skipif(OTHER_SERVER, reason="checks the log lines of pyetcd"),
]


def explained() -> list[re.Pattern[str]]:
    """Return the lines of the section about outages; `…` stands for any text."""
    section = PAGE.read_text().partition("## The log during an outage\n")[2].partition("\n## ")[0]
    cells = re.findall(r"^\| (`.+?`) \| ", section, re.MULTILINE)
    texts = [text for cell in cells for text in re.findall(r"`([^`]+)`", cell)]
    return [re.compile(".*".join(map(re.escape, text.split("…")))) for text in texts]


def warnings(member: Member) -> list[str]:
    """Return the texts of the log lines that need attention."""
    return re.findall(r"^\S+ \S+ [WEC] \| (.*)$", member.log, re.MULTILINE)


def check(cluster: Cluster, *expected: str) -> None:
    """Fail if the page lacks a line, or if no member logs one of the expected words."""
    for words in expected:
        wait_for(
            lambda words=words: any(
                words in warning for m in cluster.members for warning in warnings(m)
            ),
            30,
            f"a line with {words!r}",
        )
    known = explained()
    lines = [line for member in cluster.members for line in warnings(member)]
    assert (
        sorted({line for line in lines if not any(pattern.search(line) for pattern in known)}) == []
    )


def test_log_lines_about_lost_members_are_documented(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        alone, hanging, dead = cluster.members
        hanging.stop()
        dead.kill()
        alone.put("k", "v")
        expected = "cannot accept writes: it is waiting for a quorum and cannot reach"
        wait_for(lambda: expected in alone.log, 30, "the reason in the log")
        wait_for(
            lambda: any(
                expected in line
                and all(f"({member.name} at " in line for member in (hanging, dead))
                for line in warnings(alone)
            ),
            30,
            "a line with both members",
        )
        wait_for(lambda: "peer handshake timed out" in alone.log, 60, "the step that hangs")
        check(cluster, "connection refused")
        alone.kill()
        alone.start()
        wait_for(lambda: "does not serve clients yet" in alone.log, 30, "the reason after a start")
        hanging.cont()
        dead.start()
        alone.wait_serving()
        check(cluster, "connection refused", "timed out")


def test_log_lines_about_certificates_and_clocks_are_documented(tmp_path: Path) -> None:
    files = Files(tmp_path)
    cluster = secured(tmp_path, files)
    clocks = Clocks(cluster, tmp_path) if LIBFAKETIME else None
    with cluster:
        member, other, late = cluster.members
        for pair in (None, files.untrusted):
            with pytest.raises(OSError):
                request(f"{member.client_url}/health", "GET", tls=files.context(pair))
        strange = ssl.create_default_context()
        with pytest.raises(ssl.SSLError):
            request(f"{member.client_url}/health", "GET", tls=strange)
        other.kill()
        other.flags = [
            files.untrusted[0] if flag == files.member[0] else flag for flag in other.flags
        ]
        other.flags = [
            files.untrusted[1] if flag == files.member[1] else flag for flag in other.flags
        ]
        other.start()
        wait_for(lambda: "rejected connection on peer endpoint" in member.log, 30, "the refusal")
        if clocks is not None:
            late.kill()
            clocks.set(late, f"-{FORTY_YEARS}")
            late.start()
            wait_for(lambda: "not yet valid" in late.log, 30, "the effect of the clock")
        check(cluster, "refuses the certificate of this member", "this member refuses the client")


def test_log_lines_about_a_full_disk_are_documented(tmp_path: Path) -> None:
    with (
        small_disk(tmp_path / "infra0.etcd", megabytes=MEGABYTES) as disk,
        Cluster(tmp_path, size=1, flags=["-snapshot-count", "50"]) as cluster,
    ):
        (member,) = cluster.members
        disk.fill()
        fill_log(member)
        disk.free()
        wait_for(lambda: "disk space is available again" in member.log, 30, "the end")
        check(cluster, f"no space left for the log in {member.data_dir}")
