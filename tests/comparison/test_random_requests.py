"""pyetcd responds to random requests as etcd does. PYETCD_COMPARISON_SEEDS=N runs more seeds."""

import os
import sys
from collections import Counter
from pathlib import Path

import pytest

from scripts.harness.processes import COMMAND
from tests.cluster.migration import Etcd, versions
from tests.comparison import planted_bugs
from tests.comparison.comparison import Comparison, Difference
from tests.comparison.side import running
from tests.comparison.steps import Steps

pytestmark = [
    pytest.mark.slow,
    pytest.mark.extended,
    pytest.mark.parametrize("etcd", versions("3.7")),
]

STEPS = 1000


def compare(
    command: list[str], etcd: Etcd, directory: Path, seed: int = 0, *, has_auth: bool = False
) -> Counter[str]:
    with (
        running(command, directory / "pyetcd") as ours,
        running([etcd.server], directory / "etcd") as theirs,
    ):
        if has_auth:
            ours.enable_auth()
            theirs.enable_auth()
        comparison = Comparison(ours, theirs, Steps(seed, has_auth=has_auth))
        comparison.run(STEPS)
    return comparison.counts


@pytest.mark.parametrize("seed", range(int(os.environ.get("PYETCD_COMPARISON_SEEDS", "2"))))
@pytest.mark.parametrize("has_auth", [False, True])
def test_responses_and_events_equal_those_of_etcd(etcd, tmp_path, seed, has_auth):
    counts = compare(COMMAND, etcd, tmp_path, seed, has_auth=has_auth)
    # Equal errors alone would prove little.
    assert min(counts[name] for name in ("Put", "Range", "Txn", "events")) > 25, counts


@pytest.mark.parametrize(
    ("bug", "is_affected"),
    [
        ("follower", lambda step: step.method == "Range" and step.fields["limit"] > 0),
        ("watch", lambda step: step.method == "Watch"),
        ("gateway", lambda step: step.is_json and "prev_kv" in str(step.fields)),
    ],
)
def test_planted_bug_is_found(etcd, tmp_path, bug, is_affected):
    with pytest.raises(Difference) as found:
        compare([sys.executable, planted_bugs.__file__, bug], etcd, tmp_path)
    assert is_affected(found.value.step), found.value
