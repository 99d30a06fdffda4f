"""Reading the history while its oldest changes are discarded."""

from itertools import islice

import pytest

from pyetcd.v3.store.history import History
from pyetcd.v3.store.version import Version


def history_up_to(last):
    return History([Version(b"a", 1, revision, revision) for revision in range(1, last + 1)])


def test_reader_keeps_its_position_while_earlier_changes_are_removed():
    history = history_up_to(3000)
    changes = history.between(2001, 2950)
    read = []
    for revision in (1600, 2001, 2500):
        history.take_before(revision, limit=3000)
        read += islice(changes, 250)
    later = history.between(2990, 3000)
    assert [version.mod_revision for version in (*read, *changes)] == [*range(2001, 2951)]
    assert [version.mod_revision for version in later] == [*range(2990, 3001)]


@pytest.mark.parametrize("discarded", [10, 2000], ids=["replaced", "removed"])
def test_reader_never_skips_changes_that_were_discarded_too_early(discarded):
    history = history_up_to(3000)
    changes = history.between(1, 3000)
    history.take_before(discarded, limit=3000)
    with pytest.raises(AssertionError, match="discarded while it was being read"):
        next(changes)


def test_discarding_does_not_copy_the_rest_of_the_history():
    versions = [Version(b"a", 1, revision, revision) for revision in range(1, 101)]
    History(versions).take_before(61, limit=100)
    assert [version.mod_revision for version in versions] == [*range(61, 101)]


@pytest.mark.parametrize("limit", [2, 3, 4])
def test_changes_of_the_compacted_revision_are_never_discarded(limit):
    taken = history_up_to(5).take_before(3, limit)
    assert [version.mod_revision for version in taken] == [1, 2]
    assert history_up_to(0).take_before(3, limit) == []
