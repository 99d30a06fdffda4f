"""Which member's data a planned move continues from."""

from io import BytesIO
from pathlib import Path

import pytest

from pyetcd.backup.move import LogEnd
from pyetcd.deployment.apply import move
from pyetcd.deployment.apply.move import choose_source, require_last_write
from pyetcd.deployment.apply.remote import StepFailed
from pyetcd.server.branches.revision_floor import Revisions
from pyetcd.server.cluster.membership import Member

OLD, NEW = 0xA, 0xB
MEMBERS = [Member(number, f"m{number}", ()) for number in (1, 2, 3)]


def log_end(member_id: int, term: int, index: int) -> LogEnd:
    directory, revisions = Path(f"m{member_id}"), Revisions(1, 1)
    return LogEnd(directory, OLD, member_id, (term, index), revisions, MEMBERS, False, OLD, False)


def test_later_term_wins_over_the_longer_log_of_a_deposed_leader() -> None:
    assert choose_source([log_end(1, 2, 50), log_end(2, 3, 20)], is_resumed=False) == Path("m2")


def test_minority_or_mixture_of_clusters_is_not_a_source() -> None:
    assert choose_source([], is_resumed=False) is None
    assert choose_source([log_end(1, 2, 20)], is_resumed=False) is None
    other = log_end(2, 2, 20)._replace(cluster_id=NEW, origin=NEW)
    assert choose_source([log_end(1, 2, 20), other], is_resumed=False) is None


def test_interrupted_move_resumes_from_the_data_that_it_has_placed() -> None:
    placed = log_end(1, 2, 20)._replace(cluster_id=NEW, is_moved_copy=True)
    assert choose_source([placed, log_end(3, 2, 10)], is_resumed=True) == Path("m1")


def test_data_of_an_interrupted_ordinary_restore_is_not_moved() -> None:
    first, second = (log_end(number, 2, 5)._replace(cluster_id=NEW) for number in (1, 2))
    assert choose_source([first, second], is_resumed=True) is None
    assert choose_source([first, log_end(2, 2, 20), log_end(3, 2, 9)], is_resumed=True) == Path(
        "m2"
    )


def test_learners_do_not_count_towards_the_quorum() -> None:
    members = [*MEMBERS, *(Member(number, f"m{number}", (), is_learner=True) for number in (4, 5))]
    ends = [log_end(number, 2, 20)._replace(members=members) for number in range(1, 6)]
    assert choose_source(ends[:2], is_resumed=False) == Path("m1")
    assert choose_source(ends[2:], is_resumed=False) is None


@pytest.mark.parametrize("revisions", [Revisions(2, 1), Revisions(1, 2)])
def test_later_write_through_either_api_stops_the_move(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, revisions: Revisions
) -> None:
    end = log_end(1, 2, 20)
    monkeypatch.setattr(move, "read_log_end", lambda _: end._replace(cluster_id=NEW))
    require_last_write([end], BytesIO(), "m1", tmp_path / "same")
    with pytest.raises(StepFailed, match="m1 has later writes"):
        require_last_write([end._replace(revisions=revisions)], BytesIO(), "m1", tmp_path / "later")
