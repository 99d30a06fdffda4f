"""The events of a revision as a batch, and progress notifications."""

import pytest

from pyetcd.client import Batch, Client, Put

pytestmark = pytest.mark.slow


def summary(batch: Batch) -> tuple[int, str]:
    return batch.revision, "".join(event.kv.key for event in batch.events)


def test_each_revision_is_one_batch(any_client: Client) -> None:
    first = any_client.txn([], [Put(key, "") for key in "abc"]).revision
    any_client.put("d", "")
    any_client.delete_prefix("")
    with any_client.watch_prefix("", start_revision=first, wait_seconds=20) as events:
        assert next(events).kv.key == "a"
        batches = events.batches()
        assert [summary(next(batches)) for _ in range(3)] == [
            (first, "bc"),
            (first + 1, "d"),
            (first + 2, "abcd"),
        ]


def test_large_revision_is_not_split(any_client: Client) -> None:
    for start in range(0, 1280, 128):
        any_client.txn([], [Put(f"{number}", bytes(100)) for number in range(start, start + 128)])
    with any_client.watch_prefix("", with_previous=True, wait_seconds=20) as events:
        any_client.delete_prefix("")
        assert len(next(events.batches()).events) == 1280


def test_progress_reports_the_revision_of_an_idle_watch(any_client: Client) -> None:
    with any_client.watch("k", wait_seconds=20) as events:
        written = any_client.put("k", "")
        elsewhere = any_client.put("other", "")
        seen = []
        for batch in events.batches(progress=True):
            seen.append(summary(batch))
            if batch.revision == elsewhere:
                break
    assert [result for result in seen if result[1]] == [(written, "k")]
    assert seen[-1] == (elsewhere, "")
    assert [result[0] for result in seen] == sorted(result[0] for result in seen)


def test_stale_progress_is_not_delivered_after_an_event(any_client: Client) -> None:
    with (
        any_client.watch("k", wait_seconds=20) as events,
        any_client.watch("other", wait_seconds=20) as other,
    ):
        next(other.batches(progress=True))
        written = any_client.put("k", "")
        assert next(events).kv.mod_revision == written
        assert next(events.batches(progress=True)).revision >= written


def test_batches_skip_progress_by_default_and_survive_a_timeout(any_client: Client) -> None:
    with any_client.watch("k", wait_seconds=0.25) as events:
        batches = events.batches()
        with pytest.raises(TimeoutError):
            next(batches)
        revision = any_client.put("k", "")
        for _ in range(80):
            try:
                assert summary(next(batches)) == (revision, "k")
                return
            except TimeoutError:
                continue  # The machine is busy.
    pytest.fail("no batch")
