"""The summary of deletions stays small, and keeps the folders that programs watch apart."""

from random import Random

import pytest

from pyetcd.v3.store.deletions import Deletions, Span
from pyetcd.v3.store.version import Version


def span(key: bytes, deleted_at: int, written_at: int = 1, *, is_listed: bool = True) -> Span:
    return Span(key, key, deleted_at, written_at, {key} if is_listed else set())


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        (span(b"a", 9, 2), span(b"b", 5, 4), (9, 4, {b"a"})),
        (span(b"a", 5, 4, is_listed=False), span(b"b", 9, 2), (9, 4, {b"b"})),
        (span(b"a", 5), span(b"b", 5), (5, 1, {b"a", b"b"})),
        (span(b"a", 5), span(b"b", 5, is_listed=False), (5, 1, set())),
        (span(b"a", 5, is_listed=False), span(b"b", 5), (5, 1, set())),
    ],
)
def test_merged_span_lists_all_keys_of_its_newest_deletion_or_none(first, second, expected) -> None:
    first.absorb(second)
    assert (first.first, first.last) == (b"a", b"b")
    assert (first.deleted_at, first.written_at, first.keys) == expected


@pytest.mark.sampled
@pytest.mark.parametrize("noise", [b"", b"j/%x/state", b"lock-%x"])
@pytest.mark.parametrize("instance", [b"10.0.0.%d:80", b"%x", b"%x/address"])
def test_churn_in_some_services_never_covers_another(instance: bytes, noise: bytes) -> None:
    random, summary = Random(1), Deletions(1)
    folders = [b"/services/%b-%d/" % (b"s" * (number % 20), number) for number in range(300)]
    last = dict.fromkeys(folders, 0)
    for revision in range(1, 5000):
        folder = folders[int(random.random() ** 3 * len(folders))]
        last[folder] = revision
        summary.record(Version(folder + instance % random.getrandbits(40), 0, revision))
        if noise:
            summary.record(Version(noise % random.getrandbits(40), 0, revision))
    assert len(summary.spans) < 2048
    for folder, revision in last.items():
        assert not summary.find(folder, folder[:-1] + b"0", revision + 1)
        assert not revision or summary.find(folder, folder[:-1] + b"0", revision)


def test_only_the_keys_of_a_huge_deletion_are_forgotten() -> None:
    summary, long = Deletions(1), b"huge/" + bytes(10_000)
    summary.record(Version(b"small", 0, 2))
    for number in range(200):
        summary.record(Version(long + b"%d" % number, 0, 3))
    assert [span.keys for span in summary.spans] == [set(), {b"small"}]
    for revision in range(4, 204):
        summary.record(Version(long, 0, revision))
        assert [span.keys for span in summary.spans] == [{long}, {b"small"}]
