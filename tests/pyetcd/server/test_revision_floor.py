"""The arithmetic that chooses the first revision of a branch."""

from itertools import product

import pytest

from pyetcd.server.branches.revision_floor import (
    JUMPED,
    SKIPPED_REVISIONS,
    Bump,
    Revisions,
    agreed_floor,
    exceeds_32_bits,
    floor_at,
)

EPOCH, YEAR = 1_735_689_600, 365 * 24 * 3600
FLOOR = 6 * JUMPED


@pytest.mark.parametrize(
    ("unix_seconds", "floor"), [(0, 0), (EPOCH, 0), (EPOCH + 10, 1_000_000), (EPOCH + 40 * YEAR, 0)]
)
def test_floor_counts_from_2025_and_ignores_absurd_clocks(unix_seconds: int, floor: int) -> None:
    assert floor_at(unix_seconds * 10**9) == floor


@pytest.mark.parametrize(
    ("seconds", "agreed"),
    [([5, 6, YEAR], 6), ([1, 600, 601], 600), ([YEAR, 5], 5), ([-1, 5], 5), ([40 * YEAR], 0)],
)
def test_one_wrong_clock_is_outvoted(seconds: list[int], agreed: int) -> None:
    assert agreed_floor((EPOCH + each) * 10**9 for each in seconds) == agreed * 100_000


@pytest.mark.parametrize(
    ("bump", "first"),
    [
        (Bump(3, 7), (SKIPPED_REVISIONS + 3, SKIPPED_REVISIONS + 7)),
        (Bump(3, 7, step=10), (13, 17)),
        (Bump(3, 7, asks_for_floor=True), (FLOOR, FLOOR)),
        (Bump(3, JUMPED), (FLOOR, FLOOR)),
        (Bump(JUMPED, 7), (FLOOR, FLOOR)),
        (Bump(3, FLOOR - 1, step=10), (FLOOR, FLOOR + 9)),
        (Bump(FLOOR, FLOOR), (FLOOR + SKIPPED_REVISIONS,) * 2),
    ],
)
def test_branch_starts_a_step_above_the_evidence_or_at_the_floor(bump, first) -> None:
    assert bump.apply(FLOOR, Revisions()) == first


def test_merged_bump_satisfies_both() -> None:
    left, right = Bump(1, 9, 5), Bump(8, 2, 0, asks_for_floor=True)
    assert left.merge(right) == right.merge(left) == Bump(8, 9, 5, asks_for_floor=True)


@pytest.mark.parametrize("value", [None, [1, 2, 3], [-1, 0, 0, False], [0, 2**62, 0, False]])
def test_malformed_bump_is_rejected(value: object) -> None:
    with pytest.raises(ValueError, match="invalid revision bump"):
        Bump.decode(value)


def test_only_the_step_across_32_bits_warns() -> None:
    steps = [(1, 2**31 - 1), (2**31 - 1, 2**31), (2**31, 2**32)]
    assert [exceeds_32_bits(*step) for step in steps] == [False, True, False]


def test_both_apis_continue_above_the_evidence_of_every_member_whatever_the_clock_says():
    bumps = [Bump(*fields) for fields in product((1, 5), (1, 5), (0, 2), (False, True))]
    for one, other, floor in product(bumps, bumps, (0, 3, 5, 6)):
        first = one.merge(other).apply(floor, Revisions())
        for bump in (one, other):
            assert first.v2_index >= bump.known_index + (bump.step or 1)
            assert first.revision >= bump.known_revision + (bump.step or 1)
