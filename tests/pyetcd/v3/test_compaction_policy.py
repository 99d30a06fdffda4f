"""Automatic compaction drops no more than it must. `test_compaction` has clusters and readers."""

import asyncio
import logging
from dataclasses import replace
from functools import cache
from itertools import product
from types import SimpleNamespace

import pytest

from pyetcd.base.scheduler import Scheduler
from pyetcd.config import parse
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, RangeRequest
from pyetcd.server.memory.budget import CHECK_SECONDS, StateBudget
from pyetcd.v3.compaction import AutoCompaction
from pyetcd.v3.machine.commands import AUTOMATIC, Compact
from pyetcd.v3.machine.state import V3State
from tests.support.virtual_time import virtual

pytestmark = pytest.mark.sources_only("replaces the server of a member")

SECOND = 10**9
# Creations, overwrites, deletions of one and of two keys, and creations after them
WRITES = [
    PutRequest(word.encode(), bytes(100 * number))
    if word.isalpha()
    else DeleteRangeRequest(word[1:].encode(), b"z")
    for number, word in enumerate(["a", "a", "b", "-b", "a", "b", "b", "-a", "a", "a", "c", "a"])
]
NEWEST = len(WRITES) + 1


@cache
def config_of(flags):
    return parse(flags.split(), {})


class Server:
    """A member whose proposals wait until the test applies or fails them."""

    is_leader = is_ready = True

    def __init__(self, flags="", **settings):
        loop = asyncio.get_running_loop()
        self.state = V3State()
        self.store = self.state.store
        self.seconds = 0
        self.proposals = []
        self.snapshots = SimpleNamespace(replace_if_oversized=lambda: None)
        self.call_later = loop.call_later
        self.scheduler = Scheduler(loop.call_later, loop.time)
        self.v2_state = SimpleNamespace(size=0, history_size=0, pinned_size=0)
        self.budget = StateBudget(-1, [self.state, self.v2_state], loop.time)
        AutoCompaction(self, self.state, replace(config_of(flags), **settings)).start()

    def cluster_time(self):
        return self.seconds * SECOND

    def propose(self, command, done, user=""):
        assert user == AUTOMATIC, "idle watches could not resume"
        self.proposals.append((command.revision, done))

    def write(self, requests, pause_seconds=0):
        for request in requests:
            self.seconds += pause_seconds
            self.state.execute(request, self.cluster_time())

    async def pin(self, size):
        """Let a response keep a compacted value. The list receives the delays that it is told."""
        delays = []
        self.write([PutRequest(b"0", bytes(size))])
        pin = self.store.pins.pin_range(b"0", b"", self.store.revision, self.store.revision + 1)
        pin.interrupt = lambda _, seconds: delays.append(seconds)
        self.write([PutRequest(b"0"), PutRequest(b"1"), Compact(self.store.revision + 2)])
        await self.update()
        return delays

    def allow(self, history_bytes):
        self.budget.limit_to(self.state.size, history_bytes)

    async def update(self):
        """Return the revisions of the compactions that are pending after an entry was applied."""
        self.budget.update()
        await asyncio.sleep(CHECK_SECONDS)
        return [revision for revision, _ in self.proposals]

    async def check(self):
        for callback in self.budget.periodic:
            callback()
        return await self.update()

    def finish(self, *, is_applied=True):
        while self.proposals:
            revision, done = self.proposals.pop()
            done(self.state.execute(Compact(revision), 0) if is_applied else TimeoutError())


@cache
def sizes_after(revision):
    """Return the history that `WRITES` add from a revision on, with and without deleted keys."""
    state = V3State()
    for written, command in enumerate(WRITES, 2):
        state.execute(command, 0)
        if written < revision:
            state.store.history_size = state.store.deleted_size = 0
    return state.store.history_size, state.store.history_size - state.store.deleted_size


def first_revision_within(limit, *, counts_deletions):
    """Return the least compaction that leaves three quarters of an exceeded limit, or else 1."""
    sizes = {at: sizes_after(at)[not counts_deletions] for at in range(1, NEWEST + 1)}
    goal = limit * 3 // 4 if sizes[1] > limit else limit
    return next((at for at, size in sizes.items() if size <= goal), NEWEST)


def critical_limits():
    sizes = {size for revision in range(1, NEWEST + 1) for size in sizes_after(revision)}
    limits = {*sizes_after(1), *((4 * size + 2) // 3 for size in sizes)}
    return sorted({limit - less for limit in limits for less in (0, 1)})


@pytest.mark.slow
@pytest.mark.parametrize("setting", ["budget", "limit"])
@virtual
async def test_compaction_is_the_least_that_meets_the_limits(setting, caplog):
    caplog.set_level(logging.INFO)
    for limit, hour_old in product(critical_limits(), range(2, NEWEST + 1)):
        caplog.clear()
        server = Server(history_bytes=limit if setting == "limit" else 0)
        server.write(WRITES, pause_seconds=100)
        server.seconds = 100 * (hour_old - 1) + 3600 + 50
        expected = first_revision_within(limit, counts_deletions=True)
        if setting == "budget":
            server.allow(limit)
        else:
            overwritten = first_revision_within(limit, counts_deletions=False)
            expected = max(min(expected, hour_old), overwritten)
        # Revision 2 is the first change, so there is nothing before it.
        revisions = [expected] if expected > 2 else []
        assert await server.check() == revisions, (limit, hour_old)
        is_early = setting == "budget" or expected > hour_old + 1
        assert ["early" in text for text in caplog.messages] == [is_early] * len(revisions)


@pytest.mark.sampled
@pytest.mark.parametrize(("kept", "step"), [(1, 100), (250, 100), (20_000, 200)])
@virtual
async def test_retained_revisions_are_kept_and_older_ones_are_dropped_in_steps(kept, step):
    server = Server(f"--auto-compaction-mode=revision --auto-compaction-retention={kept}")
    server.write([PutRequest(b"a")] * (kept - 1))
    for surplus in range(1, 2 * step + 2):
        server.write([PutRequest(b"a")])
        assert await server.check() == ([] if surplus % step else [surplus])
        server.finish()


@pytest.mark.slow
@pytest.mark.parametrize(("text", "seconds"), [("1", 3600), ("50m", 3000)])
@virtual
async def test_retention_period_is_kept_and_older_revisions_are_dropped_in_steps(
    text, seconds, caplog
):
    caplog.set_level(logging.INFO)
    server, revisions = Server(f"--auto-compaction-retention={text}"), []
    for _ in range(2 * seconds // 10):
        server.write([PutRequest(b"a")], pause_seconds=10)
        for revision in await server.check():
            assert seconds <= 10 * (server.store.revision - revision) <= 1.02 * seconds
            revisions.append(revision)
        server.finish()
    assert len(caplog.messages) == len(revisions) == pytest.approx(100, abs=1)


@pytest.mark.parametrize(("text", "revisions"), [("", []), ("0", []), ("1ns", [NEWEST])])
@virtual
async def test_age_alone_causes_no_compaction_without_a_retention_period(text, revisions):
    server = Server(f"--auto-compaction-retention={text}")
    server.write(WRITES, pause_seconds=10)
    server.seconds += 10**8
    assert await server.check() == revisions


@pytest.mark.parametrize("cause", ["budget", "history_bytes", "history_seconds"])
@virtual
async def test_follower_compacts_only_if_it_has_caught_up_and_its_budget_is_full(cause):
    for is_leader, is_ready in product((False, True), repeat=2):
        server = Server() if cause == "budget" else Server(**{cause: 1})
        server.is_leader, server.is_ready = is_leader, is_ready
        server.write(WRITES, pause_seconds=10)
        if cause == "budget":
            server.allow(1)
        assert len(await server.check()) == (is_leader or (is_ready and cause == "budget"))


@virtual
async def test_one_compaction_runs_at_a_time_and_only_a_failure_delays_the_next():
    for outcomes in product((False, True), repeat=3):
        server = Server(history_bytes=5000)
        for is_applied in outcomes:
            server.write(WRITES * 3)
            assert len(await server.update()) == len(await server.check()) == 1
            server.finish(is_applied=is_applied)
            assert await server.update() == []
            assert len(await server.check()) == (not is_applied)
            server.finish()


@pytest.mark.parametrize("obstacle", ["only one change", "reader", "snapshot"])
@virtual
async def test_compaction_resumes_after_there_was_nothing_to_gain(obstacle):
    server = Server(history_bytes=1)
    server.write(WRITES)
    reader = server.store.pin_history()
    if obstacle == "snapshot":
        server.budget.update()
        server.store.drop_keys()
    else:
        server.store.compact(NEWEST - (obstacle == "reader"))
    if obstacle != "reader":
        reader.release()
    assert await server.update() == await server.check() == []
    if obstacle == "reader":
        reader.release()
    elif obstacle == "snapshot":
        server.store.install(V3State().store)
    server.write(WRITES)
    assert await server.update() == [server.store.revision]


@virtual
async def test_only_the_periodic_check_searches_for_old_deletions():
    server = Server(history_bytes=sizes_after(1)[1])
    server.write(WRITES, pause_seconds=3600)
    assert not await server.update()
    assert await server.check()


@virtual
async def test_stalled_response_may_pin_as_much_as_is_left_of_a_full_history():
    history_size, _ = sizes_after(1)
    for factor, is_full in product((0.5, 2), (False, True)):
        server = Server(history_bytes=1)
        delays = await server.pin(int(factor * history_size))
        server.write(WRITES)
        server.allow(server.state.history_size - is_full)
        assert await server.update()
        assert delays == ([0] if is_full and factor > 1 else [])


@virtual
async def test_response_is_blamed_for_waiting_writes_only_if_it_crowds_out_the_recent_history():
    for has_pin, spare, waiting in product((False, True), (-1, 0, 1), ([], [1])):
        server = Server()
        delays = await server.pin(5000) if has_pin else []
        server.write(WRITES * 3)
        # A quarter of the budget is for the recent history.
        server.v2_state.history_size = 30_000 - server.store.pinned_size - spare
        server.allow(40_000)
        server.budget.waiting += waiting
        is_to_blame = has_pin and spare < 0
        for _ in range(2):
            await server.update()
        assert delays == ([0, CHECK_SECONDS] if is_to_blame and waiting else [])
        server.budget.waiting.append(1)
        assert server.budget.pressure_seconds() == 2 * CHECK_SECONDS
        # Freeing versions gives readers their full time again, unless they are to blame.
        server.store.compact(NEWEST // 2)
        await server.update()
        assert server.budget.pressure_seconds() == (3 if is_to_blame else 1) * CHECK_SECONDS


@virtual
async def test_protected_deletions_cause_no_compaction():
    for earlier in ([], [Compact(2)]):
        server = Server(history_bytes=1)
        server.write([PutRequest(b"a"), DeleteRangeRequest(b"a"), PutRequest(b"b"), *earlier])
        assert await server.check() == []


@pytest.mark.slow
@virtual
async def test_long_search_yields_to_a_compaction_by_a_client():
    server = Server(history_bytes=1)
    server.write([PutRequest(b"a")] * 4500)

    def compact():
        server.store.compact(server.store.revision)
        server.store.discard(5000)
        yield

    server.budget.update()
    server.scheduler.add(compact())
    assert await server.update() == []
    server.write(WRITES)
    assert await server.update() == [server.store.revision]


BOUND = "--auto-compaction-bytes=40000"
YEAR = 365 * 86400
# Each of these adds 1,000 bytes to the history.
OVERWRITE = [PutRequest(b"a", bytes(799))]
SHORT_LIVED_KEY = [PutRequest(b"b", bytes(598)), DeleteRangeRequest(b"b")]


async def history_after(server, seconds):
    """Let time pass, and return the size of the history once it has been compacted."""
    server.seconds += seconds
    await server.check()
    server.finish()
    await server.update()
    return server.store.history_size


@pytest.mark.parametrize("writes", [OVERWRITE, SHORT_LIVED_KEY])
@virtual
async def test_old_history_levels_off_at_its_bound(writes):
    server, sizes = Server(BOUND), []
    for _ in range(100):
        server.write(writes)
        sizes.append(await history_after(server, 600))
    assert (min(sizes[50:]), max(sizes)) == (31_000, 40_000)


@pytest.mark.parametrize(
    ("flags", "count"), [(BOUND, 41), ("", 100), (f"{BOUND} --auto-compaction-retention=0", 100)]
)
@virtual
async def test_old_history_stays_if_it_is_small_or_no_bound_applies(flags, count):
    server = Server(flags)
    server.write(OVERWRITE * count, pause_seconds=60)
    assert await history_after(server, YEAR) == (count - 1) * 1000


@virtual
async def test_bound_spares_the_last_hour_of_each_burst():
    server = Server(BOUND)
    for _ in range(2):
        server.write(OVERWRITE * 200, pause_seconds=36)
        assert 100_000 < await history_after(server, 0) <= 102_000
        assert await history_after(server, 3600) == 31_000


@virtual
async def test_history_limit_also_applies_to_the_last_hour():
    server = Server(BOUND, history_bytes=80_000)
    server.write(OVERWRITE * 200, pause_seconds=1)
    assert await history_after(server, 0) == 60_000


@pytest.mark.parametrize("is_one_request", [True, False])
@virtual
async def test_large_deletion_can_be_reverted_until_later_writes_fill_the_bound(is_one_request):
    server, keys = Server(BOUND), [b"k%d" % number for number in range(300)]
    server.write([PutRequest(key, bytes(800)) for key in keys])
    before = server.store.revision
    deletions = (
        [DeleteRangeRequest(b"k", b"l")] if is_one_request else map(DeleteRangeRequest, keys)
    )
    server.write([*deletions, *OVERWRITE * 25], pause_seconds=1)
    await history_after(server, YEAR)
    assert server.store.range(RangeRequest(b"k", b"l", revision=before)).count == 300
    server.write(OVERWRITE * 10, pause_seconds=1)
    assert await history_after(server, YEAR) == 31_000


@virtual
async def test_failed_compaction_of_old_history_is_repeated():
    server = Server(BOUND)
    server.write(OVERWRITE * 100, pause_seconds=60)
    first = await server.check()
    server.finish(is_applied=False)
    assert await server.check() == first != []


@virtual
async def test_compaction_resumes_after_a_search_that_found_nothing_to_drop():
    server = Server(BOUND)
    server.write([PutRequest(b"k", bytes(50_000)), PutRequest(b"l"), PutRequest(b"m"), Compact(4)])
    server.write([DeleteRangeRequest(b"k")], pause_seconds=1)
    await server.update()
    server.seconds += YEAR
    assert await server.check() == []
    server.write(OVERWRITE * 50, pause_seconds=1)
    assert await history_after(server, YEAR) == 31_000
