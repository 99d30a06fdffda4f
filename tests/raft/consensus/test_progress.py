"""A follower's progress: limits, outdated answers, and the search for the last matching entry."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raft.consensus.log import Log
from raft.consensus.progress import Progress, ProgressState
from raft.types import NORMAL, Entry


def probing(match_index: int = 0, next_index: int = 11) -> Progress:
    return Progress(
        next_index=next_index,
        match_index=match_index,
        max_inflight_messages=3,
        max_inflight_bytes=100,
    )


def replicating() -> Progress:
    progress = probing()
    progress.acknowledged(10)
    return progress


def receiving_snapshot() -> Progress:
    progress = probing(match_index=5)
    progress.become_snapshot(20)
    return progress


def test_replication_pauses_at_the_in_flight_message_limit() -> None:
    progress = replicating()
    for index in (11, 12, 13):
        assert not progress.paused
        progress.sent_entries(index, 1)
    assert progress.paused


def test_replication_pauses_each_time_it_exactly_reaches_the_byte_limit() -> None:
    progress = replicating()
    for index in (11, 13):
        progress.sent_entries(index, 99)
        assert not progress.paused
        progress.sent_entries(index + 1, 1)
        assert progress.paused
        progress.acknowledged(index + 1)


def test_rejection_discards_what_the_follower_had_only_in_memory() -> None:
    progress = replicating()
    progress.sent_entries(15, 1)
    progress.received(15)
    assert progress.rejected(15, 11)
    progress.become_probe()
    assert progress.next_index == 11


def test_replication_pauses_at_the_in_flight_byte_limit() -> None:
    """The last message may exceed the limit. One that is acknowledged frees only its own bytes."""
    progress = replicating()
    progress.sent_entries(11, 1)
    progress.sent_entries(12, 200)
    assert progress.paused
    progress.acknowledged(11)
    assert progress.paused
    progress.acknowledged(12)
    assert not progress.paused


def test_rejection_voids_what_a_follower_had_only_in_memory() -> None:
    progress = replicating()
    progress.received(13)
    assert progress.rejected(13, 11)
    progress.become_probe()
    assert progress.next_index == 11


def test_heartbeat_response_allows_one_message_beyond_the_limit() -> None:
    """If all messages in flight are lost, the rejection of this one shows it."""
    progress = replicating()
    for index in (11, 12, 13):
        progress.sent_entries(index, 1)
    progress.heartbeat_answered()
    assert not progress.paused
    progress.sent_entries(13, 0)
    assert progress.paused


@pytest.mark.parametrize(
    ("progress", "rejected_index"),
    [
        (probing(match_index=10), 10),  # a follower that has lost acknowledged entries
        (probing(), 7),  # the answer to another probe
        (replicating(), 10),  # older than the acknowledgement
        (replicating(), 13),  # the answer to a probe from before replication
        (receiving_snapshot(), 10),  # the answer to an Append from before the snapshot
    ],
)
def test_outdated_rejection_is_ignored(progress: Progress, rejected_index: int) -> None:
    before = (progress.state, progress.next_index)
    assert not progress.rejected(rejected_index, hint_next=1)
    assert (progress.state, progress.next_index) == before


def test_stale_acknowledgement_does_not_finish_a_snapshot_transfer() -> None:
    progress = receiving_snapshot()
    progress.acknowledged(7)
    assert progress.state is ProgressState.SNAPSHOT
    progress.acknowledged(20)
    assert progress.state is ProgressState.REPLICATE


def test_snapshot_status_report_after_the_acknowledgement_is_ignored() -> None:
    progress = receiving_snapshot()
    progress.acknowledged(20)
    progress.snapshot_reported(delivered=False)
    assert progress.state is ProgressState.REPLICATE


def test_rejection_resets_the_sent_commit_index() -> None:
    """Otherwise the follower may never learn that the entries are committed."""
    progress = replicating()
    progress.sent_entries(15, 1)
    progress.sent_commit = 15
    progress.rejected(15, hint_next=11)
    assert progress.sent_commit == 10


CALLS = st.lists(
    st.tuples(
        st.sampled_from(
            ["send", "acknowledged", "rejected", "heartbeat", "probe", "snapshot", "reported"]
        ),
        st.integers(0, 30),
        st.integers(0, 60),
    ),
    max_size=40,
)


@pytest.mark.slow
@pytest.mark.every_build
@settings(max_examples=80, deadline=None)
@given(CALLS)
def test_invariants_hold_for_any_sequence_of_responses(calls: list[tuple[str, int, int]]) -> None:
    progress = probing()
    for kind, index, number in calls:
        match_before = progress.match_index
        if kind == "send" and not progress.paused:
            progress.sent_entries(progress.next_index - 1 + index % 3, number)
        elif kind == "acknowledged":
            progress.acknowledged(index)
        elif kind == "rejected":
            next_before, state_before = progress.next_index, progress.state
            if progress.rejected(index, number) and state_before is ProgressState.PROBE:
                assert progress.next_index < next_before
        elif kind == "heartbeat":
            progress.heartbeat_answered()
        elif kind == "probe":
            progress.become_probe()
        elif kind == "snapshot":
            progress.become_snapshot(progress.match_index + 1 + index)
        elif kind == "reported":
            progress.snapshot_reported(delivered=index % 2 == 0)
        progress.check()
        assert progress.match_index >= match_before


def log_of(terms: list[int]) -> Log:
    entries = [Entry(index, term, NORMAL, b"") for index, term in enumerate(terms, start=1)]
    return Log(entries=entries, commit_index=0, applied_index=0)


def find_match(leader: Log, follower: Log) -> tuple[int, int]:
    """Return the last matching index, and how many probes the leader needs to find it."""
    progress = probing(next_index=leader.last_index + 1)
    for probes in range(1, leader.last_index + 2):
        prev_index = progress.next_index - 1
        if follower.matches(prev_index, leader.term(prev_index)):
            return prev_index, probes
        hint = follower.find_hint(prev_index, leader.term(prev_index))
        assert progress.rejected(prev_index, leader.find_hint(*hint).index + 1)
    raise AssertionError("the search does not end")


# Each term has one leader, so two logs that differ have no later term in common.
SHARED_TERMS = st.lists(st.integers(1, 3), max_size=6).map(sorted)
LEADER_TERMS = st.lists(st.sampled_from([5, 7, 9]), max_size=12).map(sorted)
FOLLOWER_TERMS = st.lists(st.sampled_from([4, 6, 8]), max_size=12).map(sorted)


@pytest.mark.slow
@pytest.mark.every_build
@settings(max_examples=80, deadline=None)
@given(shared=SHARED_TERMS, leader=LEADER_TERMS, follower=FOLLOWER_TERMS)
def test_search_for_the_last_match_needs_one_probe_for_each_term(
    shared: list[int], leader: list[int], follower: list[int]
) -> None:
    """Each rejection skips a whole term (thesis 3.5)."""
    found, probes = find_match(log_of(shared + leader), log_of(shared + follower))
    assert found == len(shared)
    assert probes <= 2 + len({*leader, *follower})
