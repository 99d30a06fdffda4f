"""Samples reveal a fork after any compaction, and never differ between prefixes of one log."""

from itertools import accumulate

from hypothesis import given
from hypothesis import strategies as st

from raft.consensus.log import Log
from raft.consensus.samples import FIRST_ENTRIES, MAX_SAMPLES, find_conflict, sample_of
from raft.types import NORMAL, Entry, EntryID, Sample

# The terms of a log: mostly those of the entry before.
TERMS = st.lists(st.sampled_from([0, 0, 0, 0, 1, 2]), min_size=1, max_size=40).map(
    lambda steps: [*accumulate(steps, initial=2)]
)


def log_of(terms, compactions=(), data=lambda index: b"%d" % index) -> Log:
    entries = [Entry(index, term, NORMAL, data(index)) for index, term in enumerate(terms, 1)]
    log = Log(entries=entries, commit_index=len(terms), applied_index=len(terms))
    for index in sorted(compactions):
        log.compact(min(index, len(terms)))
    return log


def all_samples(log: Log) -> list[Sample]:
    return log.samples(log.last_index)


def test_each_term_is_sampled_at_its_first_entries_and_its_last():
    log = log_of([2] * 10 + [3] + [5] * 4)
    assert [sample.index for sample in all_samples(log)] == [1, 2, 3, 10, 11, 12, 13, 14, 15]
    assert [sample.index for sample in log.samples(7)] == [1, 2, 3, 7]


@given(TERMS, st.lists(st.integers(0, 45)))
def test_compaction_changes_no_sample(terms, compactions):
    assert all_samples(log_of(terms, compactions)) == all_samples(log_of(terms))


@given(TERMS, st.integers(1, 40), st.integers(0, 45))
def test_prefix_never_conflicts_with_its_log(terms, length, compacted):
    whole = log_of(terms, [compacted])
    assert find_conflict(all_samples(log_of(terms[:length])), all_samples(whole)) == 0


@given(TERMS, TERMS)
def test_compacted_logs_conflict_exactly_if_their_terms_differ(ours, theirs):
    found = find_conflict(all_samples(log_of(ours, [99])), all_samples(log_of(theirs, [99])))
    common = min(len(ours), len(theirs))
    assert bool(found) == (ours[:common] != theirs[:common])
    assert not found or ours[:found] != theirs[:found]


def test_two_leaders_of_one_term_are_told_apart_by_their_first_commands():
    ours = log_of([2] * 50, [50])
    theirs = log_of([2] * 60, [60], lambda index: b"%d" % (index if index < FIRST_ENTRIES else 0))
    assert find_conflict(all_samples(ours), all_samples(theirs)) == FIRST_ENTRIES


def test_initial_entries_may_differ_because_each_server_writes_its_own():
    one, other = (sample_of(Entry(1, 1, NORMAL, name)) for name in (b"one", b"other"))
    assert find_conflict([one], [other]) == 0


def test_snapshot_without_samples_is_compared_by_its_term():
    log = Log(base=EntryID(9, 3), commit_index=9, applied_index=9)
    assert find_conflict(all_samples(log), all_samples(log_of([3] * 9))) == 0
    assert find_conflict(all_samples(log), all_samples(log_of([2] * 20))) == 9


def test_snapshot_from_the_leader_keeps_only_the_committed_samples():
    log = Log(entries=log_of([2, 2, 3]).slice(1, 999), commit_index=2, applied_index=0)
    log.restore(EntryID(9, 2), 0)
    assert [sample[:2] for sample in all_samples(log)] == [(1, 2), (2, 2), (9, 2)]


def test_many_terms_leave_the_oldest_and_the_newest_samples():
    samples = all_samples(log_of(range(2, 2002), [700, 2000]))
    assert len(samples) == MAX_SAMPLES
    assert (samples[0].index, samples[-2].index, samples[-1].index) == (1, 1999, 2000)


def test_samples_never_reach_beyond_what_is_asked_for_or_what_the_log_has():
    known = all_samples(log_of([2] * 9))
    log = Log(base=EntryID(3, 2), commit_index=3, applied_index=3, samples=known)
    assert all_samples(log) == known[:3]
    for index in range(4, 11):
        log.append(Entry(index, 3, NORMAL, b""))
    assert [sample.index for sample in all_samples(log)] == [1, 2, 3, 4, 5, 6, 10]
    assert log.samples(2) == known[:2]
