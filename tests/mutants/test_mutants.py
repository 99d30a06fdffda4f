"""The mutants fit the product. `make mutants` runs them all."""

from inspect import isfunction, signature

import pytest

from tests.mutants.catalogue import MISFITS, MUTANTS, notice
from tests.mutants.simulations import EXHAUSTIVE, PYETCD, SIMULATIONS


class CheckedPatch(pytest.MonkeyPatch):
    """Raises TypeError if a function's replacement cannot take all of its arguments."""

    def setattr(self, target, name, *value, **options):
        if value and isfunction(value[0]) and isfunction(original := getattr(target, name)):
            parameters = signature(original).parameters.values()
            signature(value[0]).bind(
                *(None for each in parameters if each.kind <= each.POSITIONAL_OR_KEYWORD),
                **{each.name: None for each in parameters if each.kind == each.KEYWORD_ONLY},
            )
        super().setattr(target, name, *value, **options)


@pytest.mark.parametrize("name", MUTANTS)
def test_mutant_applies_to_the_current_code(name: str) -> None:
    with CheckedPatch.context() as patch:
        MUTANTS[name].inject(patch)


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("name", [name for name in MUTANTS if MUTANTS[name].simulation == PYETCD])
def test_member_mutant_raises_no_unrelated_errors(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    MUTANTS[name].inject(monkeypatch)
    problem = SIMULATIONS[PYETCD](1).problem
    assert not any(line.startswith(MISFITS) for line in problem.splitlines())


@pytest.mark.parametrize("name", ["vote_twice_in_a_term", "ignore_the_leader_as_candidate"])
def test_simulation_detects_bug_within_a_second(name: str) -> None:
    _, problem, _ = notice(name)
    assert problem


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize(
    "name", [name for name in MUTANTS if MUTANTS[name].simulation == EXHAUSTIVE]
)
def test_exhaustive_search_detects_bug(name: str) -> None:
    _, problem, _ = notice(name)
    assert problem


@pytest.mark.slow
@pytest.mark.extended
def test_simulation_notices_a_watch_that_outlives_its_permission() -> None:
    _, problem, _ = notice("continue_v3_watches_after_a_revocation")
    assert "a read was permitted" in problem


@pytest.mark.slow
@pytest.mark.extended
def test_simulation_notices_a_watch_that_resumes_past_a_deletion() -> None:
    _, problem, _ = notice("resume_despite_a_compacted_deletion")
    assert "a watch of" in problem
