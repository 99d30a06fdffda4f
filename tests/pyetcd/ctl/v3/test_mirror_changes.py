"""How a mirror joins changes into transactions, without clusters."""

import pytest

from pyetcd.ctl.v3.mirror.changes import Changes, Progress, Step, joined


def step(revision: int, changes: Changes) -> Step:
    return Step(changes, Progress(1, b"", revision))


def joined_revisions(*steps: Step) -> list[int]:
    """Return the last revision of each transaction."""
    return [each.progress.revision for each in joined(steps, max_operations=4)]


def test_steps_are_merged_up_to_the_transaction_limit() -> None:
    assert [*joined([], 4)] == []
    one, two = step(1, {b"a": b"1"}), step(2, {b"b": None, b"c": b""})
    assert [*joined([one, two], 4)] == [step(2, {b"a": b"1", b"b": None, b"c": b""})]
    assert joined_revisions(one, two, step(3, {}), step(4, {b"d": b""})) == [3, 4]


def test_steps_with_the_same_key_or_large_values_are_not_merged() -> None:
    assert joined_revisions(step(1, {b"a": b"1"}), step(2, {b"a": None}), step(3, {})) == [1, 3]
    large = bytes(600_000)
    assert joined_revisions(step(1, {b"a": large}), step(2, {b"b": large})) == [1, 2]


def test_progress_is_saved_as_json() -> None:
    progress = Progress(0xABC, b"a\xff", 7, b"\x00")
    assert progress.encode() == (
        b'{"source": "abc", "prefix": "a\\udcff", "revision": 7, "copied_to": "\\u0000"}'
    )
    for each in (progress, Progress(1, b"", 2)):
        assert Progress.decode(each.encode()) == each
    for wrong in (b"", b"7", b"{}", b'{"source": 1}'):
        with pytest.raises(ValueError, match=r"^invalid mirror progress record: |^Expecting"):
            Progress.decode(wrong)
