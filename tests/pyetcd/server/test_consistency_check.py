"""A member whose state differs from the majority's shuts down, and no other member does."""

from contextlib import nullcontext
from itertools import product

import pytest

from pyetcd.backup.reading import NoObserver
from pyetcd.protocol.v2_errors import KeyExists, KeyNotFound
from pyetcd.server.apply import Applier
from pyetcd.server.cluster.membership import Member, Membership
from pyetcd.server.commands import Command, RemoveMember, ReportDigest, config_change, encode
from pyetcd.server.consistency_check import (
    BLOCK_ENTRIES,
    BLOCKS_KEPT,
    DIGEST_VERSION,
    ConsistencyCheck,
    Diverged,
)
from pyetcd.v2.commands import Delete, Set
from pyetcd.v2.state import V2State
from raft import CONFIG, NOOP, NORMAL, Configuration, Entry, SnapshotMeta, encode_change
from tests.pyetcd.server.applied import OTHER, World
from tests.pyetcd.server.cluster import put

A, B, C = MEMBERS = (0xA, 0xB, 0xC)
META = SnapshotMeta(BLOCK_ENTRIES // 2, 1, Configuration(voters=(A,)))


class Digests:
    """An applier, and the digests that it reports."""

    def __init__(self) -> None:
        self.state = V2State()
        self.applier = Applier([self.state], Membership(0xC), NoObserver())
        self.reports: list[tuple[int, int, int]] = []
        self.applier.consistency_check.report = lambda *report: self.reports.append(report)

    def fill(self, last_index: int = BLOCK_ENTRIES, value: str = "v") -> int:
        """Apply writes up to this entry; return the last digest, or -1."""
        for index in range(self.applier.raft_index + 1, last_index + 1):
            data = encode(0, put(f"/k{index % 7}", value))
            self.applier.apply([Entry(index, 1, NORMAL, data)])
        return self.reports[-1][2] if self.reports else -1


# ---------------------------------------------------------------------------------------- digests


@pytest.mark.sampled
def test_digest_does_not_depend_on_batches():
    one, other = Digests(), Digests()
    entries = [Entry(1, 1, NOOP, b"")] + [
        Entry(index, 1, NORMAL, encode(0, put("/k", str(index))))
        for index in range(2, BLOCK_ENTRIES + 1)
    ]
    one.applier.apply(entries)
    for entry in entries:
        other.applier.apply([entry])
    assert one.reports == other.reports
    assert [index for _, index, _ in one.reports] == [BLOCK_ENTRIES]


@pytest.mark.parametrize(
    ("right", "wrong"),
    [
        (put("/k3", "v"), put("/k3", "w")),
        (put("/k3"), put("/else")),
        (put("/k3"), Delete("/none", False, False)),
    ],
    ids=["value", "node", "index"],
)
def test_digest_covers_the_state_that_entries_replace(right: Command, wrong: Command):
    digests = set()
    for command in (right, wrong):
        member = Digests()
        member.fill(BLOCK_ENTRIES // 2)
        member.state.execute(command, 0)
        digests.add(member.fill())
    assert len(digests) == 2


def test_digest_covers_refusals():
    digests: list[int] = []
    for result in (None, KeyNotFound("/k", 5), KeyExists("/k", 5)):
        check = ConsistencyCheck()
        check.report = lambda _version, _index, digest: digests.append(digest)
        check.add(BLOCK_ENTRIES, b"", *V2State().outcome(result))
    assert len(set(digests)) == 3


@pytest.mark.sampled
def test_digest_covers_every_kind_of_entry():
    digests = set()
    change = config_change(0, RemoveMember(A))
    write = encode(0, Set("/k", "v", False, None, False))
    for kind, data in [(NOOP, b""), (NORMAL, write), (CONFIG, encode_change(change))]:
        member = Digests()
        member.fill(BLOCK_ENTRIES - 1)
        entry = Entry(BLOCK_ENTRIES, 1, kind, data)
        if kind == CONFIG:
            member.applier.apply_config(entry, change)
        else:
            member.applier.apply([entry])
        digests.add(member.reports[-1])
    assert len(digests) == 3


@pytest.mark.slow
@pytest.mark.every_build
def test_digest_covers_both_ends_of_long_values():
    values = ["a" * 9_000, "b" + "a" * 8_999, "a" * 8_999 + "b", "a" * 9_001]
    assert len({Digests().fill(value=value) for value in values}) == len(values)


@pytest.mark.slow
@pytest.mark.every_build
def test_restored_member_reports_the_next_whole_block():
    one, other, third = Digests(), Digests(), Digests()
    one.fill(META.index)
    other.applier.restore(META, list(one.applier.capture()))
    one.fill(BLOCK_ENTRIES)
    meta = SnapshotMeta(BLOCK_ENTRIES, 1, META.configuration)
    third.applier.restore(meta, list(one.applier.capture()))
    for member in (one, other, third):
        member.fill(2 * BLOCK_ENTRIES)
    assert [index for _, index, _ in one.reports] == [BLOCK_ENTRIES, 2 * BLOCK_ENTRIES]
    assert other.reports == third.reports == one.reports[1:]


@pytest.mark.slow
@pytest.mark.every_build
def test_sole_member_computes_no_digests():
    """Once another one has joined, it reports the next whole block."""
    alone, other = Digests(), Digests()
    members = alone.applier.cluster.members
    members[A] = Member(A, "a", ("http://127.0.0.1:1",))
    alone.fill(BLOCK_ENTRIES + 1)
    members[B] = Member(B, "b", ("http://127.0.0.1:2",))
    alone.fill(2 * BLOCK_ENTRIES)
    assert alone.reports == []
    for member in (alone, other):
        member.fill(3 * BLOCK_ENTRIES)
    assert alone.reports == other.reports[2:]


# ---------------------------------------------------------------------------------------- reports


def take(own: int, *reports: tuple[int, int], version: int = DIGEST_VERSION) -> None:
    """Give a member with this digest the reports of others about the same block."""
    check = ConsistencyCheck()
    check._own[BLOCK_ENTRIES] = own
    for reporter, digest in reports:
        check.take(ReportDigest(reporter, version, BLOCK_ENTRIES, digest), MEMBERS)


def test_member_that_diverges_from_the_majority_logs_recovery_advice():
    with pytest.raises(Diverged, match="replace it, but keep its data directory"):
        take(1, (A, 1), (B, 2), (C, 2))


@pytest.mark.parametrize(
    "reports",
    [
        [(A, 2), (B, 2), (C, 1)],
        [(A, 2), (C, 2)],
        [(C, 1)],
        [(C, 1), (C, 1)],
        [(0xD, 1), (0xE, 1)],
    ],
    ids=["other differs", "equal", "one report", "repeated report", "not members"],
)
def test_member_keeps_running_unless_a_majority_disagrees_with_it(reports: list[tuple[int, int]]):
    take(2, *reports)


def test_digests_of_another_version_are_not_compared():
    """Members of two releases can compute different digests during a rolling upgrade."""
    take(1, (B, 2), (C, 2), version=DIGEST_VERSION + 1)


def test_disagreement_without_a_majority_is_logged(caplog: pytest.LogCaptureFixture):
    take(1, (A, 1), (B, 2), (C, 3))
    assert "no majority agrees: a has 00000001, b has 00000002, c has 00000003" in caplog.text


def test_only_the_newest_blocks_are_kept():
    check = ConsistencyCheck()
    for block in range(1, 2 * BLOCKS_KEPT):
        check.add(block * BLOCK_ENTRIES, b"", 0, "")
        check.take(ReportDigest(A, DIGEST_VERSION, block * BLOCK_ENTRIES, 1), MEMBERS)
    assert len(check._own) == len(check._reports) == BLOCKS_KEPT


def test_reports_in_the_log_stop_the_diverged_member():
    world = World()
    world.change(OTHER)
    world.applier.consistency_check._own[BLOCK_ENTRIES] = 1
    world.run(ReportDigest(0xA, DIGEST_VERSION, BLOCK_ENTRIES, 2))
    with pytest.raises(Diverged):
        world.run(ReportDigest(0xB, DIGEST_VERSION, BLOCK_ENTRIES, 2))


@pytest.mark.sampled
@pytest.mark.parametrize("size", [2, 3, 4])
def test_only_a_majority_of_the_current_members_stops_a_member(size, caplog):
    members, former = range(1, size + 1), 9
    for offsets, has_former in product(product(range(3), repeat=size), [False, True]):
        own: list[int] = []
        check = ConsistencyCheck(lambda *report, own=own: own.append(report[2]))
        check.add(BLOCK_ENTRIES, b"", 0, "")
        stale = ReportDigest(former, DIGEST_VERSION, BLOCK_ENTRIES, own[0] + 1)
        check.take(stale, [*members, former] if has_former else members)
        majority = {offset for offset in offsets if 2 * offsets.count(offset) > size}
        caplog.clear()
        with pytest.raises(Diverged) if majority - {0} else nullcontext():
            for member, offset in zip(members, offsets, strict=True):
                report = stale._replace(member_id=member, digest=own[0] + offset)
                check.take(report, members)
                # This member has no digest of the next block, so it cannot differ there.
                check.take(report._replace(raft_index=2 * BLOCK_ENTRIES), members)
        if not has_former or len(set(offsets)) == 1:
            assert len(caplog.records) == (not majority)
