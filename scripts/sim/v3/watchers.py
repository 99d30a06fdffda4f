"""Clients that watch keys, and check that no event is missing, late or repeated."""

from collections.abc import Callable
from functools import partial
from typing import Final, TypeAlias

from pyetcd.protocol.messages.rpc import WatchCreateRequest, WatchResponse
from raft.sim import MILLISECOND, SECOND, Unsafe, World
from scripts.sim.network.link import do_nothing
from scripts.sim.records.v3 import ALL, V3History, kv_of
from scripts.sim.records.v3_rights import PRIVATE
from scripts.sim.v3.channel import Find

KeyRange: TypeAlias = tuple[bytes, bytes]
EVERYTHING: Final = (ALL, ALL)
# The (key, range_end) pairs that clients watch
RANGES: Final = (EVERYTHING, (b"register/", b"register0"), (b"twin/1", b""), (b"lease/", b"m"))


class V3Watcher:
    """A client that moves its watch from member to member, resuming where it left off.

    A watcher of all keys also adds the events it receives to the history. A watcher of the private
    keys expects to be denied permission at times.
    """

    def __init__(
        self,
        world: World,
        history: V3History,
        number: int,
        find: Find,
        key_range: KeyRange,
        *,
        trusts_headers: bool = True,
    ) -> None:
        """Start watching `key_range` on a member that `find` picks.

        If `trusts_headers` is true, the watcher resumes after the revision in the last response
        header, rather than after the last event.
        """
        self._trusts_headers = trusts_headers
        self._is_staying = False
        self._world = world
        self._history = history
        self._find = find
        self._random = world.stream(f"v3 watcher {number}")
        self._range = key_range
        self._wants_prev_kv = True
        # The client has received all changes before this revision.
        self.next_revision = history.revision + 1
        # The sequence number of the current watch, used to ignore responses to earlier watches.
        self._watch_number = 0
        self._is_over = False
        self._cancel: Callable[[], None] = do_nothing
        # Whether the current watch starts at the member's current revision, not at `next_revision`
        self._begins_now = False
        # The sequence number of the last permission change before the current watch was created
        self._last_change = 0
        self._connect(0)

    def stop(self) -> None:
        self._is_over = True
        self._cancel()

    def stay(self) -> None:
        """Keep the current watch until the member or the network closes it."""
        self._is_staying = True

    def _move_on(self, number: int) -> None:
        if not self._is_staying or self._cancel is do_nothing:
            self._connect(number)

    def _connect(self, number: int) -> None:
        """Replace watch `number`, if it is still current, with a new one on a random member."""
        if self._is_over or number != self._watch_number:
            return
        self._cancel()
        self._cancel = do_nothing
        self._watch_number += 1
        self._last_change = self._history.rights.last_change
        self._choose_start()
        again = partial(self._connect, self._watch_number)
        self._world.clock.after(
            self._random.randrange(5 * SECOND), partial(self._move_on, self._watch_number)
        )
        channel = self._find()
        if channel is not None:
            request = WatchCreateRequest(
                *self._range,
                0 if self._begins_now else self.next_revision,
                progress_notify=True,
                prev_kv=self._wants_prev_kv,
            )
            on_response = partial(self._receive, self._watch_number)
            # Reconnect soon, but avoid a busy loop.
            on_end = partial(self._world.clock.after, 100 * MILLISECOND, again)
            self._cancel = channel.watch(request, on_response, on_end)

    def _choose_start(self) -> None:
        """Choose where the next watch starts.

        It usually resumes the previous watch, but sometimes starts at the current or the oldest
        revision.
        """
        choice = self._random.random()
        # A watcher of all keys records the history, so it must not skip revisions.
        self._begins_now = choice < 0.1 and self._range != EVERYTHING
        if choice > 0.9:
            history = self._history
            self.next_revision = max(history.first_revision + 1, history.compact_revision)

    def _receive(self, number: int, response: WatchResponse) -> None:
        if self._is_over or number != self._watch_number:
            return
        if response.cancel_reason:
            self._require_permission(
                self._last_change, permitted=False, reason=response.cancel_reason
            )
            self._world.count("v3 watches refused")
            self._world.clock.after(100 * MILLISECOND, partial(self._connect, number))
            return
        if response.canceled:
            self._skip(response)
            self._connect(number)
            return
        assert response.header is not None, "a response without a header"
        if response.created:
            if self._begins_now:
                self.next_revision = response.header.revision + 1
            return
        events = response.events
        # A response promises that all events up to the revision in its header have been sent.
        last = response.header.revision
        if events:
            newest = kv_of(events[-1]).mod_revision
            last = last if self._trusts_headers else newest
            self._world.count("v3 events received")
            self._require_permission(self._history.rights.change_before(newest), permitted=True)
            if self._range == EVERYTHING:
                self._history.take(events)
        elif last >= self.next_revision:
            self._world.count("v3 progress notifications")
        first = self.next_revision
        check = partial(
            self._history.require_events,
            events,
            self._range,
            first,
            last,
            has_prev_kv=self._wants_prev_kv,
        )
        self._history.when(last, check)
        self.next_revision = max(self.next_revision, last + 1)

    def _require_permission(self, first_change: int, *, permitted: bool, reason: str = "") -> None:
        """Check a watch's outcome against the permissions in effect since `first_change`."""
        if self._range == PRIVATE:
            self._history.rights.require(first_change, permitted=permitted)
        elif not permitted:
            raise Unsafe(f"a watch of {self._range} was refused: {reason}")

    def _skip(self, response: WatchResponse) -> None:
        """Check that the watch was canceled by a compaction, and skip to the compact revision."""
        first = response.compact_revision
        if not self.next_revision < first <= self._history.compact_revision:
            raise Unsafe(f"a watch from revision {self.next_revision} is canceled: {response}")
        self._world.count("v3 watches compacted")
        self.next_revision = first
