"""Watches that start at compacted revisions, and the rare writes that they must not miss."""

from collections.abc import Callable
from functools import partial
from itertools import count
from typing import Final

from pyetcd.protocol.messages.rpc import (
    DeleteRangeRequest,
    PutRequest,
    RequestOp,
    TxnRequest,
    WatchResponse,
)
from pyetcd.server.requests.waiters import Result
from pyetcd.v3.machine.commands import AUTOMATIC, Compact
from raft.sim import MILLISECOND, SECOND, Unsafe, World
from scripts.sim.actor import Actor
from scripts.sim.member import SimulatedMember
from scripts.sim.network.link import do_nothing
from scripts.sim.records.v3 import ALL, V3History, selects
from scripts.sim.v3.process import ClientProcess
from scripts.sim.v3.watchers import V3Watcher

# These keys sort after those of all other clients.
_FOLDERS: Final = (b"u", b"v", b"w", b"x")
_KEYS: Final = [b"%b/%d" % (folder, number) for folder in _FOLDERS for number in range(4)]
_RANGES: Final = (
    *((key, b"") for key in _KEYS[::3]),
    *((folder + b"/", folder + b"0") for folder in _FOLDERS),
    (b"u/2", b"v/2"),
    (b"w/3", ALL),
)


class Compactor(Actor):
    """Makes random members propose automatic compactions, and now and then an explicit one."""

    def __init__(
        self, world: World, history: V3History, find: Callable[[], SimulatedMember | None]
    ) -> None:
        super().__init__(world, "compactor", 300 * MILLISECOND)
        self._history = history
        self._find = find

    def _act(self) -> None:
        history, member = self._history, self._find()
        revision = history.revision - self._random.randrange(10)
        if member is not None and revision > 1:
            user = AUTOMATIC if self._random.random() < 0.95 else ""
            history.announce_compaction(revision, is_automatic=bool(user))
            done = do_nothing if user else partial(self._record, member, revision)
            propose = partial(member.server.propose, Compact(revision), done, user=user)
            member.process.later(0, propose)
        self._rest()

    def _record(self, member: SimulatedMember, revision: int, error: Result) -> None:
        if error is None:
            self._history.explicit_compactions.append((revision, member.v3_state.store.revision))


class QuietWriter(Actor):
    """Puts and deletes keys so rarely that most survive several compactions unchanged."""

    def __init__(self, process: ClientProcess) -> None:
        super().__init__(process.world, "quiet writer", 200 * MILLISECOND)
        self._process = process
        self._values = count()

    def _act(self) -> None:
        keys = self._random.sample(_KEYS, self._random.choice((1, 1, 1, 4)))
        txn = TxnRequest(success=[self._change(key) for key in keys])
        if (channel := self._process.find()) is not None:
            channel.ask_once("KV.Txn", txn, do_nothing, SECOND)
        self._rest()

    def _change(self, key: bytes) -> RequestOp:
        if self._random.random() < 0.5:
            return RequestOp(request_put=PutRequest(key, b"%d" % next(self._values)))
        return RequestOp(request_delete_range=DeleteRangeRequest(key))


class IdleWatcher(V3Watcher):
    """Starts each watch on another range, in or just after a revision that has changed it.

    The former is where etcd's Go client resumes a watch that was created just after the change. The
    history, which is never compacted, tells whether the member may cancel the watch. If it does
    not, the base class requires every change since the start.
    """

    def _choose_start(self) -> None:
        self._range = self._random.choice(_RANGES)
        self._wants_prev_kv = self._random.random() < 0.3
        changed = self._changed_revisions()
        revision = self._random.choice(changed[-2:] or [self._history.first_revision + 1])
        self.next_revision = self._start_revision = revision + self._random.randrange(2)
        # Whether the member has applied an explicit compaction of the start revision
        self._must_fail = False

    def _changed_revisions(self) -> list[int]:
        return [
            revision
            for revision, changes in self._history.changes.items()
            if any(selects(*self._range, key) for key, _ in changes)
        ]

    def _check_cancellation(self) -> None:
        """Raise Unsafe if the watch has missed nothing, and no limit of that rule applies."""
        history, start = self._history, self.next_revision
        # Small steps also shrink the summary of deletions to a few keys.
        if start < history.requested_compact_revision or self._world.options.small_steps:
            return
        if max(self._changed_revisions(), default=0) > start:
            return
        lacks_prev_kv = self._wants_prev_kv and any(
            selects(*self._range, key) and key in history.contents[start - 1]
            for key, _ in history.changes[start]
        )
        if not lacks_prev_kv:
            raise Unsafe(f"a watch of {self._range} from revision {start} is cancelled needlessly")

    def _receive(self, number: int, response: WatchResponse) -> None:
        if self._is_over or number != self._watch_number or response.cancel_reason:
            super()._receive(number, response)
            return
        if response.canceled:
            self._check_cancellation()
            self._skip(response)
        else:
            self._check_start(response)
            super()._receive(number, response)
        if not response.created:
            # One response shows whether the proof was right.
            self._world.clock.after(100 * MILLISECOND, partial(self._connect, number))

    def _check_start(self, response: WatchResponse) -> None:
        assert response.header is not None, "a response without a header"
        start, history = self._start_revision, self._history
        if response.created:
            self._must_fail = any(
                start < compacted and applied < response.header.revision
                for compacted, applied in history.explicit_compactions
            )
        elif self._must_fail:
            raise Unsafe(f"a watch resumes from revision {start} despite an explicit compaction")
