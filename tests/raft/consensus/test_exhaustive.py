"""Within the bounds that the manual states, no order of events makes Raft unsafe."""

from pathlib import Path

import pytest

from tests.mutants.small_cases import reuse_contexts_after_a_restart
from tests.raft.consensus.explorer import LONG_SEARCHES, SEARCHES, Bounds, Budget, Explorer

GUIDE = Path(__file__).parents[2] / "faults.md"


@pytest.mark.slow
@pytest.mark.usefixtures("collector_off")
@pytest.mark.parametrize(
    "bounds",
    [*SEARCHES, *(pytest.param(bounds, marks=pytest.mark.extended) for bounds in LONG_SEARCHES)],
    ids=str,
)
def test_no_order_of_events_is_unsafe(bounds: Bounds) -> None:
    assert Explorer(bounds).explore() > 1000


@pytest.mark.slow
def test_search_shows_the_shortest_way_to_a_stale_read(monkeypatch: pytest.MonkeyPatch) -> None:
    reuse_contexts_after_a_restart.inject(monkeypatch)
    with pytest.raises(AssertionError, match=r"(server \d: .*\n){8}a read misses entry 3"):
        Explorer(Bounds(Budget(writes=1, reads=2, restarts=1))).explore()


def test_guide_states_exactly_these_bounds() -> None:
    section = GUIDE.read_text().partition("### Exhaustive search")[2].partition("\n#")[0]
    assert [line for line in section.splitlines() if line.startswith("- ")] == [
        f"- {bounds}" for bounds in (*SEARCHES, *LONG_SEARCHES)
    ]
