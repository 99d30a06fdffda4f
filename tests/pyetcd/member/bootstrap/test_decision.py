"""The whole table of `next_step`: every combination of facts and flags."""

from collections.abc import Iterator
from itertools import product

import pytest

from pyetcd.member.bootstrap.decision import Facts, Flags, Log, Refusal, Step, next_step

YES, NO, ANY = {True}, {False}, {False, True}
LOG = set(Log) - {Log.ABSENT}
OPEN = {Log.UNCONFIRMED, Log.DENIED, Log.USABLE}
NONE, AUTO, JOINS = {Log.ABSENT}, {"auto"}, {"existing", "auto"}
REPAIRS = {"state": AUTO, "forces": NO, "is_in_memory": NO}
RESTORES = {"state": AUTO, "restores": YES}
MAY_JOIN = {"state": JOINS, "is_in_memory": NO}

# In each of these lists, the first row whose conditions all hold gives the result.
OBSTACLES = [
    ({"has_unfinished_restore": YES, **RESTORES}, Step.DELETE_UNFINISHED_RESTORE),
    ({"has_unfinished_restore": YES}, Refusal.UNFINISHED_RESTORE),
    ({"has_data_elsewhere": YES}, Refusal.DATA_ELSEWHERE),
]


def replaced_if(**conditions):
    """Return the rows for a log that the member may give up."""
    conditions |= REPAIRS | {"is_forked": NO}
    return [(conditions | more, result) for more, result in (*OBSTACLES, ({}, Step.REPLACE))]


TABLE = [
    ({"has_conflict": YES, "is_forked": NO}, Refusal.CONFLICT),
    ({"has_conflict": YES, "log": NONE}, Refusal.CONFLICT),
    ({"log": LOG, "has_data_dir": NO}, Refusal.MISSING_DATA_DIR),
    *replaced_if(log=LOG, has_yielded=YES),
    ({"log": LOG, "has_yielded": YES}, Refusal.YIELDED),
    *replaced_if(log={Log.UNUSABLE}),
    ({"log": {Log.UNUSABLE}}, Refusal.UNUSABLE_LOG),
    ({"log": {Log.UNOPENED}, "forces": YES}, Step.OPEN_LOG_DESPITE_MARKERS),
    ({"log": {Log.UNOPENED}}, Step.OPEN_LOG),
    ({"log": OPEN, "forces": YES}, Step.FORCE_NEW_CLUSTER),
    ({"log": {Log.UNCONFIRMED}, **MAY_JOIN}, Step.ASK_PEERS),
    ({"log": {Log.DENIED}, **MAY_JOIN}, Step.DELETE_UNUSED_LOG),
    ({"log": OPEN}, Step.RESTART),
    # From here on, there is no log.
    *OBSTACLES,
    ({"has_run": YES, **REPAIRS}, Step.REPLACE),
    ({"has_run": YES}, Refusal.MISSING_LOG),
    ({"state": {"new"}}, Step.BOOTSTRAP),
    ({"state": {"existing"}}, Step.JOIN),
    ({"state": AUTO}, Step.JOIN_OR_BOOTSTRAP),
]


def all_cases(log: Log) -> Iterator[tuple[Facts, Flags]]:
    for facts in product(ANY, repeat=len(Facts._fields) - 1):
        for flags in product(("new", "existing", "auto"), *[ANY] * (len(Flags._fields) - 1)):
            yield Facts(log, *facts), Flags(*flags)


@pytest.mark.sampled
@pytest.mark.parametrize("log", Log)
def test_each_case_has_the_result_in_the_table(log: Log) -> None:
    for facts, flags in all_cases(log):
        case = facts._asdict() | flags._asdict()
        expected = next(
            result
            for conditions, result in TABLE
            if all(case[name] in values for name, values in conditions.items())
        )
        assert next_step(facts, flags) is expected, case


def test_table_has_every_step_and_refusal() -> None:
    assert {result for _, result in TABLE} == {*Step, *Refusal}


@pytest.mark.sampled
@pytest.mark.parametrize("log", Log)
def test_no_flag_starts_a_member_empty_beside_evidence_of_its_data(log: Log) -> None:
    for facts, flags in all_cases(log):
        step = next_step(facts, flags)
        if step in (Step.BOOTSTRAP, Step.JOIN, Step.JOIN_OR_BOOTSTRAP):
            assert log is Log.ABSENT
            assert not any((facts.has_run, facts.has_data_elsewhere, facts.has_unfinished_restore))
        if step is Step.REPLACE and log is not Log.ABSENT:
            assert not facts.is_forked
