"""Which files form one log."""

from random import Random

import pytest

from pyetcd.backup.logs import Dates, Trace, are_copies, is_one_log, separate
from raft import Sample


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        pytest.param(Trace([(10, 100)]), True, id="same entry"),
        pytest.param(Trace([(11, 100)]), True, id="next entry at the same time"),
        pytest.param(Trace([(10, 101)]), False, id="same index at another time"),
        pytest.param(Trace([(9, 101)]), False, id="earlier entry at a later time"),
        pytest.param(Trace([], [Sample(11, 3, 1)]), True, id="later term"),
        pytest.param(Trace([], [Sample(9, 3, 1)]), False, id="term that began earlier"),
        pytest.param(Trace([], [Sample(10, 2, 9)]), False, id="another command"),
    ],
)
def test_traces_are_one_log_unless_a_fact_contradicts_another(other: Trace, expected: bool) -> None:
    assert is_one_log(Trace([(10, 100)], [Sample(10, 2, 7)]), other) == expected


@pytest.mark.parametrize(
    ("samples", "identifier", "expected"), [([], 0, False), ([], 7, True), ([(1, 2, 3)], 0, True)]
)
def test_dates_matter_only_if_the_backups_share_nothing_else(
    samples: list[tuple[int, int, int]], identifier: int, expected: bool
) -> None:
    trace = Trace.decode(([], samples))
    short, long = (Dates([mark], mark, {identifier}) for mark in ((5, 900), (50, 100)))
    assert are_copies((trace, short), (trace, long)) == expected


def test_damage_to_a_packed_trace_is_detected() -> None:
    trace = Trace(((10, 100),), (Sample(10, 2, 7),))
    data = trace.pack()
    assert (Trace.unpack(data), Trace.unpack(b"")) == (trace, Trace())
    for at in range(len(data)):
        with pytest.raises(ValueError, match="checksum"):
            Trace.unpack(data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :])


def test_part_before_a_fork_belongs_to_both_logs_and_later_parts_to_their_own() -> None:
    parts = {
        "common": Trace([(1, 1), (5, 5)]),
        "old": Trace([(5, 5), (8, 8), (20, 20)]),
        # It contradicts nothing itself, but continues a part that does.
        "later old": Trace([(20, 20), (30, 30)]),
        "new": Trace([(5, 5), (8, 9)]),
    }
    assert separate(parts) == [{"common", "old", "later old"}, {"common", "new"}]


@pytest.mark.parametrize("seed", range(5))
def test_any_parts_of_one_log_stay_together(seed: int) -> None:
    rng = Random(seed)
    entries = [(index, index // 3) for index in range(1, 60)]
    parts = {number: Trace(rng.sample(entries, 4)) for number in range(10)}
    assert separate(parts) == [set(parts)]
