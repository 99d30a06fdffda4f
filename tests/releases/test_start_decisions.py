"""A member decides how to start as in the previous release, unless it would start empty."""

import json
import subprocess
from pathlib import Path

import pytest

from scripts.harness.releases import PREVIOUS, RELEASES, ROOT, extract, interpreter
from scripts.sim.bootstrap import decisions
from scripts.sim.bootstrap.decisions import Case

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.timeout(900)]


def decide(sources: Path) -> dict[Case, tuple[str, list[str]]]:
    output = subprocess.check_output([*interpreter(sources), decisions.__file__])
    return {Case(*case): (result, files) for case, result, files in json.loads(output)}


def has_evidence_of_data(case: Case) -> bool:
    has_lost_log = case.log in ("only snapshots", "deleted", "without --wal-dir")
    return has_lost_log or (case.state == "new" and case.backups != "none")


def test_only_starts_beside_evidence_of_data_are_decided_differently() -> None:
    if (sources := extract(RELEASES[PREVIOUS])) is None:
        pytest.skip("the history of git is incomplete")
    before, after = decide(sources), decide(ROOT)
    results = {result for result, _ in after.values()}
    assert results == {"restart", "force", "new", "join", "restore", "wait", "refuse"}
    for case, (result, files) in after.items():
        if (result, files) != before[case]:
            assert has_evidence_of_data(case), case
            assert result in ("wait", "refuse"), case
