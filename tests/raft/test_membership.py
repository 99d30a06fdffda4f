"""Configuration changes: their results, the rejected ones, and overlapping quorums."""

from itertools import combinations, product

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raft.consensus.quorum import has_quorum
from raft.membership import (
    ADD_LEARNER,
    ADD_VOTER,
    REMOVE,
    Change,
    ConfigChange,
    ImpossibleChange,
    apply_change,
    check,
    decode_change,
    encode_change,
    find_fault,
)
from raft.types import Configuration

LEAVE = ConfigChange(())
THREE = Configuration(voters=(1, 2, 3))


def make_change(*changes: tuple[int, int]) -> ConfigChange:
    return ConfigChange(tuple(Change(*change) for change in changes))


def test_several_changes_pass_through_a_joint_configuration() -> None:
    """A demoted voter becomes a learner only when the joint configuration is left."""
    before = Configuration(voters=(1, 2, 3), learners=(7,))
    joint = apply_change(before, make_change((ADD_LEARNER, 4), (ADD_LEARNER, 2), (ADD_VOTER, 5)))
    assert joint == Configuration(
        voters=(1, 3, 5), voters_outgoing=(1, 2, 3), learners=(4, 7), learners_next=(2,)
    )
    assert apply_change(joint, LEAVE) == Configuration(voters=(1, 3, 5), learners=(2, 4, 7))


@pytest.mark.parametrize(
    ("before", "change", "reason"),
    [
        (THREE, LEAVE, "no joint configuration to leave"),
        (Configuration((1,), (2,)), make_change((ADD_VOTER, 3)), "must be left first"),
        (Configuration((1,)), make_change((REMOVE, 1)), "no voter would be left"),
        (Configuration(), make_change((ADD_LEARNER, 1)), "no voter would be left"),
        (THREE, make_change((ADD_VOTER, 4), (REMOVE, 4)), "lists a server twice"),
    ],
)
def test_invalid_change_is_rejected_with_the_reason(
    before: Configuration, change: ConfigChange, reason: str
) -> None:
    with pytest.raises(ImpossibleChange, match=reason):
        apply_change(before, change)


@pytest.mark.parametrize(
    "configuration",
    [
        Configuration(voters=(2, 1)),
        Configuration(voters=(1, 1)),
        Configuration(voters=(0, 1)),
        Configuration(voters=(2**64,)),
        Configuration(learners=(1,)),
        Configuration(voters=(1,), learners=(1,)),
        Configuration(voters=(1,), voters_outgoing=(2,), learners=(2,)),
        Configuration(voters=(1,), learners_next=(2,)),
        Configuration(voters=(1,), voters_outgoing=(1,), learners_next=(1,)),
    ],
)
def test_check_detects_each_broken_invariant(configuration: Configuration) -> None:
    with pytest.raises(AssertionError):
        check(configuration)


def test_smallest_and_largest_server_ids_are_valid() -> None:
    check(Configuration(voters=(1, 2**64 - 1)))


# ---------------------------------------------------------------------------------------- encoding


def test_change_encoding_is_stable() -> None:
    """Log entries on disk must stay readable."""
    change = ConfigChange((Change(ADD_LEARNER, 258),), b"ctx")
    assert encode_change(change).hex() == "929192" + "02" + "cd0102" + "c403" + b"ctx".hex()
    assert decode_change(encode_change(change)) == change


@pytest.mark.parametrize(
    "value",
    [
        7,
        [[]],
        [[], "text"],
        [7, b""],
        [[7], b""],
        [[[1, 2, 3]], b""],
        [[[True, 2]], b""],
        [[[4, 2]], b""],
        [[[1, 0]], b""],
    ],
)
def test_decode_change_rejects_values_of_another_shape(value: object) -> None:
    with pytest.raises(ValueError, match="change"):
        decode_change(msgpack.packb(value))


@pytest.mark.slow
@pytest.mark.every_build
@settings(max_examples=200, deadline=None)
@given(st.binary(max_size=40) | st.binary(max_size=20).map(lambda tail: b"\x92\x91\x92" + tail))
def test_decode_change_raises_only_value_errors(data: bytes) -> None:
    try:
        change = decode_change(data)
    except ValueError:
        return
    assert decode_change(encode_change(change)) == change


# -------------------------------------------------------------------------------------- properties

changes = st.lists(
    st.builds(Change, st.sampled_from([ADD_VOTER, ADD_LEARNER, REMOVE]), st.integers(1, 5)),
    max_size=4,
    unique_by=lambda change: change.server_id,
).map(lambda changes: ConfigChange(tuple(changes)))


def expected_roles(before: dict[int, int], change: ConfigChange) -> dict[int, int]:
    """Return ADD_VOTER or ADD_LEARNER for each server after the change."""
    after = dict(before)
    for kind, server_id in change.changes:
        after.pop(server_id, None)
        if kind != REMOVE:
            after[server_id] = kind
    return after


def roles(configuration: Configuration) -> dict[int, int]:
    """Return the same for a configuration, as if the joint one had been left."""
    learners = (*configuration.learners, *configuration.learners_next)
    return {
        **dict.fromkeys(configuration.voters, ADD_VOTER),
        **dict.fromkeys(learners, ADD_LEARNER),
    }


def assert_quorums_overlap(first: Configuration, second: Configuration) -> None:
    servers = sorted({*first.servers, *second.servers})
    for size in range(len(servers) + 1):
        for some in combinations(servers, size):
            others = set(servers) - set(some)
            if has_quorum(first, some):
                assert not has_quorum(second, others), f"{some} of {first}, {others} of {second}"


@pytest.mark.slow
@pytest.mark.every_build
@settings(max_examples=60, deadline=None)
@given(st.lists(changes, max_size=8))
def test_random_changes_keep_invariants_and_overlapping_quorums(
    sequence: list[ConfigChange],
) -> None:
    """Otherwise two configurations in a row could elect two leaders (thesis 4.1, 4.3)."""
    configuration = Configuration()
    for change in sequence:
        before = configuration
        try:
            configuration = apply_change(before, change)
        except ImpossibleChange:
            if before.voters_outgoing:
                assert change.changes
            elif change.changes:
                after = expected_roles(roles(before), change)
                assert ADD_VOTER not in after.values(), f"{before} rejected {change}"
            continue
        check(configuration)
        assert roles(configuration) == expected_roles(roles(before), change)
        if before.voters:
            assert_quorums_overlap(before, configuration)
            assert bool(configuration.voters_outgoing) == (len(change.changes) > 1)


def test_every_pair_of_changes_survives_encoding() -> None:
    single = product((ADD_VOTER, ADD_LEARNER, REMOVE), (1, 2**64 - 1))
    for pair in product(single, repeat=2):
        assert decode_change(encode_change(make_change(*pair))) == make_change(*pair)


def test_invalid_id_is_found_at_any_position_of_a_configuration() -> None:
    for field, ids in product(Configuration._fields, [(0, 5), (5, 2**64), (5, 5), (6, 5)]):
        assert "out of order or range" in find_fault(THREE._replace(**{field: ids}))
