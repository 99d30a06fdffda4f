"""Which of the histories with one cluster ID a recovered cluster descends from."""

import pytest

from pyetcd.maintenance.archive.branches import Branches
from pyetcd.maintenance.archive.catalog import Listing
from pyetcd.maintenance.archive.changes import Position
from pyetcd.maintenance.archive.choice.descent import find_forks
from pyetcd.server.branches.ancestry import Ancestry
from tests.pyetcd.maintenance.archive.sample_backups import backup, changed, recorded
from tests.pyetcd.maintenance.archive.simulated import Storage

FORCED = Ancestry(1, 50, 3, 0, first_revision=1000)


@pytest.mark.parametrize(
    ("first_end", "second", "fork", "generations"),
    [
        pytest.param(100, FORCED, Ancestry(1, 80, 4, 1010), [1, 0], id="restored from the forced"),
        pytest.param(100, FORCED, Ancestry(1, 80, 4, 70), [0], id="restored from its parent"),
        pytest.param(50, FORCED, Ancestry(1, 80, 5, 0), [1, 0], id="forced again"),
        pytest.param(50, FORCED, Ancestry(1, 85, 5, 0), [1, 0], id="ahead of the backups"),
        pytest.param(100, FORCED, Ancestry(1, 100, 3, 0), [0], id="better survivor"),
        pytest.param(100, FORCED, Ancestry(1, 40, 5, 0), [0], id="older disk"),
        pytest.param(100, FORCED, Ancestry(1, 70, 5, 0), [], id="both logs hold the entry"),
        pytest.param(100, None, Ancestry(1, 100, 2, 70), [0], id="shorter second bootstrap"),
        pytest.param(100, None, Ancestry(1, 80, 2, 70), [], id="either bootstrap"),
        pytest.param(100, FORCED, Ancestry(0, 80, 4, 1010), [], id="unknown source"),
        pytest.param(100, FORCED, Ancestry(9, 80, 4, 1010), [], id="other cluster"),
    ],
)
def test_ancestors_are_found_only_if_the_records_are_conclusive(
    first_end: int, second: Ancestry | None, fork: Ancestry, generations: list[int]
) -> None:
    root = changed(recorded(backup(100)), position=Position(first_end, 1))
    middle = recorded(backup(200), root, generation=1)
    middle = changed(middle, position=Position(80, 1), ancestry=second)
    child = changed(recorded(backup(300, cluster=2), root, middle), ancestry=fork)
    branches = Branches(Storage(), Listing([[root], [middle], [child]], {}))
    assert [generation for _, generation in find_forks(branches, [child])] == generations
