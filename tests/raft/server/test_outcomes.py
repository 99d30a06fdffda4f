"""How the voters decide whether a command has failed. `test_failed_commands` has whole clusters."""

import pytest

from raft.codec import pack
from raft.server.divergence.outcomes import REPORT_KEY, Outcomes
from raft.types import NORMAL, Entry

COMMAND = 5


def reports(raised: list[int], applied: list[int]) -> list[Entry]:
    data = [
        REPORT_KEY + pack((COMMAND, server_id, server_id in raised))
        for server_id in raised + applied
    ]
    return [Entry(index, 1, NORMAL, report) for index, report in enumerate(data, COMMAND + 1)]


@pytest.mark.parametrize(
    ("raised", "applied", "has_failed"),
    [
        ([1, 2, 3], [], True),
        ([1, 2, 9], [3], None),
        # With a tie, no majority can report a failure any more.
        ([1, 2], [3, 4], False),
        ([], [3, 9], None),
    ],
)
def test_command_fails_only_if_it_raises_on_more_than_half_of_the_voters(
    raised: list[int], applied: list[int], has_failed: bool | None
) -> None:
    running, restarted = (Outcomes(1, lambda _: None, lambda *_: None) for _ in range(2))
    running.voters = restarted.voters = (1, 2, 3, 4)
    for entry in reports(raised, applied):
        running.count(entry)
    assert running.have_raised(COMMAND) is has_failed
    restarted.recall(reports(raised, applied))
    assert restarted.has_failed_before(COMMAND) == bool(has_failed)
