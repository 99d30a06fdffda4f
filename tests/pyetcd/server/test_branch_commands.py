"""The effect of the commands that start a branch. That of release 1.4 must never change."""

from itertools import product

import pytest

import raft
from pyetcd.backup.reading import NoObserver
from pyetcd.server.apply import Applier
from pyetcd.server.branches.ancestry import FORCED, Ancestry
from pyetcd.server.branches.revision_floor import SKIPPED_REVISIONS as STEP
from pyetcd.server.branches.revision_floor import Bump, floor_at
from pyetcd.server.cluster.membership import Member, Membership
from pyetcd.server.commands import COMMAND_VERSION, RaiseRevisions, StartBranch, encode, version_of
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.commands import SetClock
from pyetcd.v3.machine.state import V3State

IN_2026, IN_2065 = 1_770_000_000 * 10**9, 3_000_000_000 * 10**9
FLOOR = floor_at(IN_2026)
RESTORED = Ancestry(1, 7, 2, 5, known_revision=5)


@pytest.mark.parametrize(
    ("ancestry", "v2_index", "command", "first"),
    [
        (None, 50, StartBranch(IN_2026, 0, 3), (FLOOR, FLOOR)),
        (None, 50, StartBranch(IN_2065, 0, 3), (126_431_040_000_000,) * 2),
        (None, 50, StartBranch(0, 0, 3), (50 + STEP,) * 2),
        (None, 50, StartBranch(0, 70, 3), (70 + STEP,) * 2),
        (None, FLOOR, StartBranch(IN_2026, 0, 3), (FLOOR + STEP,) * 2),
        (RESTORED, FLOOR + 1, StartBranch(IN_2026, 5, 0), (FLOOR, FLOOR)),
        (RESTORED, 3 * STEP, StartBranch(0, 5, 0), (3 * STEP,) * 2),
        (None, 50, RaiseRevisions(Bump(), FLOOR, IN_2026, 3), (50 + STEP, 1 + STEP)),
        (None, FLOOR - 1, RaiseRevisions(Bump(), FLOOR, IN_2026, 3), (FLOOR, FLOOR)),
        (None, FLOOR, RaiseRevisions(Bump(), FLOOR, IN_2026, 3), (FLOOR + STEP, 1 + STEP)),
    ],
)
def test_branch_starts_above_both_the_revision_and_the_v2_index(
    ancestry: Ancestry | None, v2_index: int, command, first: tuple[int, int]
) -> None:
    applier = Applier([V2State(), V3State()], Membership(1), NoObserver())
    applier.ancestry = ancestry
    applier.states[0].store.skip_to(v2_index)
    applier.apply([raft.Entry(8, 3, raft.NORMAL, encode(FORCED, command), 0)])
    assert tuple(state.revision for state in applier.states) == first


def test_only_a_forced_command_starts_another_branch_after_the_first() -> None:
    cluster = Membership(1, {0xA: Member(0xA, "a", ("http://a:1",))})
    applier, revisions = Applier([V2State(), V3State()], cluster, NoObserver()), []
    applier.ancestry = RESTORED
    for index, (step, forced_term) in enumerate([(100, 0), (200, 0), (300, 3)], 8):
        if forced_term:
            cluster.publish(0xA, "a", ("http://a:2",), COMMAND_VERSION)
        command = RaiseRevisions(Bump(5, 5, step), FLOOR, IN_2026, forced_term)
        applier.apply([raft.Entry(index, 3, raft.NORMAL, encode(FORCED, command), 0)])
        revisions.append(applier.states[1].revision)
    assert (revisions, applier.branch_index) == ([105, 105, 405], 10)
    assert applier.ancestry == Ancestry(1, 9, 3, 0, first_revision=405, started_at=IN_2026)


def test_restored_cluster_allows_the_commands_that_built_its_state() -> None:
    state, command = V3State(), SetClock(IN_2026, 0)
    source = Applier([V2State(), state], Membership(1), NoObserver())
    state.execute(command, 0)
    restored = Applier([V2State(), V3State()], Membership(1), NoObserver())
    restored.restore(raft.SnapshotMeta(7, 2, raft.Configuration(), 0), source.capture())
    created = Applier([V2State(), state], Membership(1), NoObserver())
    for applier in (restored, created):
        assert applier.cluster.command_version == version_of(command)


def test_forced_start_of_a_restored_member_exceeds_its_data_and_both_requests() -> None:
    bumps = [Bump(*fields) for fields in product((10, 50), (10, 50), (1, 5))]
    for restored, forced, stored in product(bumps, bumps, (5, 70)):
        applier = Applier([V2State(), V3State()], Membership(1), NoObserver())
        applier.ancestry = RESTORED.requesting(restored)
        applier.states[0].store.skip_to(stored)
        command = RaiseRevisions(forced, FLOOR, IN_2026, 3)
        applier.apply([raft.Entry(8, 3, raft.NORMAL, encode(FORCED, command), 0)])
        index, revision, step, _ = map(max, restored, forced, strict=True)
        expected = [max(index, stored) + step, revision + step]
        assert [state.revision for state in applier.states] == expected
