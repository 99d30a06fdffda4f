"""Log and snapshot are joined, and contradictions are refused."""

import pytest

from raft.codec import Batch
from raft.interfaces import Recovered
from raft.storage.recovery import LogImage, Unrecoverable, recover
from raft.types import NORMAL, Configuration, Entry, HardState, SnapshotMeta


def entries(first: int, last: int, term: int) -> list[Entry]:
    return [Entry(i, term, NORMAL, b"%d" % i) for i in range(first, last + 1)]


def meta(raft_index: int, term: int) -> SnapshotMeta:
    return SnapshotMeta(raft_index, term, Configuration(voters=(1, 2, 3)))


def image_of(*batches: Batch) -> LogImage:
    image = LogImage()
    for batch in batches:
        image.replay(batch)
    return image


def test_recovery_fails_if_the_start_of_the_log_is_missing() -> None:
    image = LogImage(base_index=10, base_term=1, hard_state=HardState(1, 0, 0))
    with pytest.raises(Unrecoverable, match=r"begins at index 11, but the newest .* ends at 9"):
        recover(image, meta(9, 1), b"")
    with pytest.raises(Unrecoverable, match="begins at index 11, but there is no"):
        recover(image, None, b"")


def test_recovery_fails_if_the_snapshot_contradicts_a_committed_entry() -> None:
    image = image_of(Batch(None, entries(1, 9, 2), HardState(3, 0, 7)))
    with pytest.raises(Unrecoverable, match="contradicts the committed entry 5@2"):
        recover(image, meta(5, 3), b"")


def test_recovery_fails_if_an_entry_is_newer_than_the_current_term() -> None:
    image = image_of(Batch(None, entries(1, 9, 4), HardState(3, 0, 7)))
    with pytest.raises(Unrecoverable, match=r"an entry of term 4, but .* beyond 3"):
        recover(image, None, b"")


def test_recovery_combines_snapshot_and_later_entries() -> None:
    image = image_of(Batch(None, entries(1, 9, 2), HardState(3, 1, 4)))
    expected = Recovered(b"me", HardState(3, 1, 6), meta(6, 2), entries(7, 9, 2))
    assert recover(image, meta(6, 2), b"me") == (expected, False)
