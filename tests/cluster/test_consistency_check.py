"""A member exits if its state differs from the majority's."""

import sys
from pathlib import Path

import pytest

from pyetcd.server.consistency_check import BLOCK_ENTRIES
from scripts.harness.load import Load
from scripts.harness.processes import COMMAND, IMPORT_PATH, OTHER_SERVER, Cluster, wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER, reason="changes the code of a pyetcd member"),
]


def test_member_with_wrong_value_exits_and_recovers(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    wrong = cluster.members[0]
    wrong.command = [sys.executable, "-m", "tests.cluster.faulty_member", "/spoiled"]
    wrong.environment["PYTHONPATH"] = IMPORT_PATH
    with cluster:
        others = cluster.members[1:]
        assert others[0].put("spoiled", "1").status == 201
        assert others[0].put("spoiled", "2").status == 200
        with Load(others) as load:
            wait_for(lambda: len(load) > 2 * BLOCK_ENTRIES, 60, "two blocks of entries")
            assert wrong.wait_exit() == 1
        assert "is not that of the majority" in wrong.log
        assert "see docs/operate/recovery.md" in wrong.log
        wrong.command = COMMAND
        cluster.start()
        cluster.wait_agreed()
        assert wrong.value("spoiled") == "2"
        assert load.lost(wrong) == []
        for member in others:
            assert "majority" not in member.log
