"""A restore names each risk of its revision, and only those that apply."""

import pytest

from pyetcd.backup import forecast
from pyetcd.server.branches.revision_floor import JUMPED, Bump, Revisions
from pyetcd.server.branches.revision_floor import SKIPPED_REVISIONS as STEP


@pytest.mark.parametrize(
    ("skipped", "bump", "has_evidence", "remarks"),
    [
        (0, Bump(5, 5), False, [forecast.UNCHECKED_MOVE]),
        (0, Bump(5, 5), True, [forecast.UNCHECKED_MOVE]),
        (0, Bump(5, 6), True, [forecast.REUSES]),
        (STEP, Bump(5, 5), False, [forecast.NO_EVIDENCE]),
        (STEP, Bump(5, STEP), True, []),
        (STEP, Bump(5, 2 * STEP), True, [forecast.TOO_LARGE]),
        (STEP, Bump(2 * STEP, 5), True, [forecast.TOO_LARGE]),
        (STEP, Bump(3 * STEP, 3 * STEP), True, []),
        (STEP, Bump(5, 5, asks_for_floor=True), False, [forecast.PROVISIONAL, forecast.TOO_LARGE]),
        (STEP, Bump(JUMPED, JUMPED), True, [forecast.PROVISIONAL]),
    ],
)
def test_remarks(skipped: int, bump: Bump, has_evidence: bool, remarks: list[str]) -> None:
    found = forecast.forecast(Revisions(5, 5), skipped, bump, has_evidence=has_evidence)
    for_services = [forecast.STOP_LOCK_HOLDERS, forecast.RESTART_SERVICES]
    assert found[1] == ([*for_services, *remarks] if skipped else remarks)
