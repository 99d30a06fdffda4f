"""The check of the exercise rejects mechanical mutants of a solution; `make mutants` tries all."""

import pytest

from raft.lab.exercise.steps import STEPS
from tests.raft.lab.mutation import HARMLESS, check, mutants

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture(scope="module")
def all_mutants() -> dict[str, str]:
    return mutants()


def test_harmless_mutants_still_exist(all_mutants: dict[str, str]) -> None:
    assert HARMLESS - all_mutants.keys() == set()


@pytest.mark.parametrize(
    ("name", "rule"),
    [
        ("install_snapshot: if self.term_at(meta.index) is not None:", "commits only entries"),
        (
            "answer_vote: is_up_to_date = (message.last_term >= self.term_at(last) and "
            "message.last_index >= last)",
            "grants its vote",
        ),
        ("start_election: without self.count_votes()", "A single server"),
        ("start_election: last = self.commit_index", "A candidate sends"),
        ("enter_term: self.term, self.vote = term, 0", "is the leader of its term"),
        ("install_snapshot: self.send(leader, AppendResponse(meta.index))", "on disk"),
        ("install_snapshot: self.commit_index = (meta.index)", "never decreases"),
    ],
)
def test_mutant_is_rejected_with_its_rule(all_mutants: dict[str, str], name: str, rule: str):
    # Only the last step has snapshots.
    steps = STEPS[-1:] if name.startswith("install_snapshot") else STEPS
    mistake = check(all_mutants[name], steps)
    assert mistake is not None
    assert rule in mistake.rule
