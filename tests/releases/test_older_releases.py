"""Members that are older than the previous release are refused, and nothing is damaged."""

from pathlib import Path

import pytest

from scripts.harness.processes import OTHER_SERVER, Cluster, wait_for
from scripts.harness.releases import RELEASES, extract, interpreter

pytestmark = [pytest.mark.slow, pytest.mark.skipif(OTHER_SERVER, reason="data of pyetcd")]

ADVICE = "upgrade through pyetcd 1.11, or stop all members and upgrade them together"


def test_skipping_a_release_works_only_with_all_members_stopped(tmp_path: Path) -> None:
    sources = extract(RELEASES["1.10.0"]) or pytest.skip("git does not have release 1.10")
    cluster = Cluster(tmp_path)
    first, _, early = members = cluster.members
    new, old = first.command, [*interpreter(sources), "-m", "pyetcd"]
    for member in members:
        member.command = old
    with cluster:
        assert first.put("before", "1").status == 201
        early.terminate()
        early.command = new
        early.start()
        wait_for(lambda: all(ADVICE in member.log for member in members), 30, "the refusals")
        assert first.put("meanwhile", "2").status == 201

        early.terminate()
        early.command = old
        early.start()
        early.wait_serving()
        assert early.value("meanwhile", quorum="true") == "2"

        for member in members:
            member.terminate()
            member.command = new
        cluster.start()
        for member in members:
            values = [member.value(key, quorum="true") for key in ("before", "meanwhile")]
            assert values == ["1", "2"]
