"""Clients that watch v2 keys and check that their events are ordered, complete and unique.

The checks are independent of the store's code, and allow two exceptions. When a directory is
removed, a watcher of a key inside it may be notified even if that key did not exist. When a key is
removed, its watcher may be notified twice.
"""

import json
from collections.abc import Iterator
from functools import partial
from random import Random
from typing import Final, NamedTuple

from pyetcd.v2.store import Event
from raft.sim import MILLISECOND, SECOND, Unsafe, World
from scripts.sim.member import SimulatedMember
from scripts.sim.network.wire import Answer, Call, form_request, in_lines
from scripts.sim.records.v2 import History
from scripts.sim.v2.clients import DIRECTORIES, FILES, Find
from scripts.sim.v2.request_checker import REGISTERS, RequestChecker

# The number of events that the v2 store keeps in its history.
_HISTORY: Final = 1000
_PATHS: Final = (REGISTERS, "/t/", FILES, DIRECTORIES)
# An upper bound on the network delay between a member and a client.
_ON_THE_WAY_US: Final = 5 * MILLISECOND
_TREES: Final = ("/", "/q", "/h", "/d", "/t")


class Wanted(NamedTuple):
    """The parameters of a watch."""

    path: str
    recursive: bool
    stream: bool
    # The index to watch from, or 0 for future events only.
    wait_index: int

    def target(self) -> str:
        fields = "?wait=true"
        if self.recursive:
            fields += "&recursive=true"
        if self.stream:
            fields += "&stream=true"
        if self.wait_index:
            fields += f"&waitIndex={self.wait_index}"
        return f"/v2/keys{self.path}{fields}"

    def copies(self, event: Event | None, history: History) -> tuple[int, int]:
        """Return the minimum and maximum number of times a live watch receives the event."""
        if event is None or event.refresh:
            return 0, 0
        key, path = event.key, self.path
        if key == path:
            return 1, 2 if event.node is None and self.stream else 1
        if event.removes_directory and path.startswith(key + "/"):
            was_there = history.version(path, event.etcd_index - 1) is not None
            return int(was_there), 1
        below = key if path == "/" else key[len(path) :]
        is_below = key.startswith(path) and below.startswith("/") and "/_" not in below
        return (1, 1) if self.recursive and is_below else (0, 0)

    def is_in_history(self, event: Event | None) -> bool:
        """Return whether this watch would match `event` in a search of the store's history.

        The rules differ from those for live events, which `copies` implements.
        """
        if event is None or event.refresh:
            return False
        key, path = event.key, self.path
        below = path if path == "/" else path + "/"
        if key == path or (self.recursive and key.startswith(below)):
            return True
        return event.removes_directory and path.startswith(key)


class Watch:
    """Checks the events that a single watch receives from one member."""

    def __init__(self, wanted: Wanted, member: SimulatedMember, history: History) -> None:
        self.wanted = wanted
        self.member = member
        # The store's index when the watch was created, or -1 until the response headers arrive.
        self.start_index = -1
        self.last: Event | None = None
        self._history = history
        self._copies = 0
        # The lowest index that the next event may have.
        self._next_index = 0

    def begin(self, start_index: int) -> None:
        self.start_index = start_index
        self._next_index = max(start_index + 1, self.wanted.wait_index)

    def tell(self, body: bytes) -> None:
        """Check an event that the watch has received. Raises Unsafe if it is unexpected."""
        event = self._find(body)
        if event.etcd_index <= self.start_index:
            self._check_from_history(event)
        elif event is self.last:
            self._copies += 1
            if self._copies > self.wanted.copies(event, self._history)[1]:
                raise Unsafe(f"{self.wanted} is told again of {event.key} at {event.etcd_index}")
            return
        else:
            if event.etcd_index < self._next_index:
                raise Unsafe(f"{self.wanted} is told late of {event.key} at {event.etcd_index}")
            if self.wanted.copies(event, self._history)[1] == 0:
                raise Unsafe(f"{self.wanted} is told of {event.key}, which it does not watch")
            self.require_told(event.etcd_index - 1)
        self.last, self._copies = event, 1
        self._next_index = event.etcd_index + 1

    def require_told(self, last_index: int) -> None:
        """Raise Unsafe if the watch has missed an event up to `last_index`."""
        if self.start_index < 0 or self._is_done:
            return
        if self.last is None:
            self._require_nothing_in_history()
        for event in self._history.events[self._next_index : last_index + 1]:
            if self.wanted.copies(event, self._history)[0] > 0:
                assert event is not None, "an invisible change needs no notification"
                raise Unsafe(f"{self.wanted} was not told of {event.key} at {event.etcd_index}")

    @property
    def _is_done(self) -> bool:
        """Whether the watch has received its final event.

        As in etcd, even a streaming watch ends after an event that was served from the history.
        """
        if self.last is None:
            return False
        return not self.wanted.stream or self.last.etcd_index <= self.start_index

    def _check_from_history(self, event: Event) -> None:
        if self.last is not None or not self.wanted.wait_index:
            raise Unsafe(f"{self.wanted} is told of {event.etcd_index}, which was before it began")
        if event is not next(self._found_in_history(), None):
            raise Unsafe(f"{self.wanted} is told of {event.etcd_index} first")

    def _require_nothing_in_history(self) -> None:
        """Raise Unsafe if the watch should have been served a past event when it was created."""
        missed = next(self._found_in_history(), None) if self.wanted.wait_index else None
        if missed is not None:
            raise Unsafe(f"{self.wanted} was not told of {missed.etcd_index}, which was there")

    def _found_in_history(self) -> Iterator[Event]:
        for event in self._history.events[self.wanted.wait_index : self.start_index + 1]:
            if event is not None and self.wanted.is_in_history(event):
                yield event

    def _find(self, body: bytes) -> Event:
        index: int = json.loads(body)["node"]["modifiedIndex"]
        event = self._history.events[index] if index <= self._history.last_index else None
        if event is None or event.body() != body:
            raise Unsafe(f"{self.wanted} is told {body!r}, but {event} happened")
        return event


class V2Watcher:
    """A client that always has a watch open, and resumes on any member after each event."""

    def __init__(self, world: World, checker: RequestChecker, number: int, find: Find) -> None:
        """Start a watcher that picks running members with `find`."""
        self._world = world
        self._history = checker.history
        self._number = number
        self._find = find
        self._random = world.stream(f"watcher {number}")
        self._is_over = False
        self._call: Call | None = None
        self._watch: Watch | None = None
        self._wanted = self._draw(self._random)
        self._rest()

    def stop(self) -> None:
        self._is_over = True
        self._leave(self._call, self._watch)

    def _rest(self) -> None:
        self._world.clock.after(self._random.randrange(200 * MILLISECOND), self._begin)

    def _begin(self) -> None:
        if self._is_over:
            return
        member = self._find()
        if member is None:
            self._rest()
            return
        watch = self._watch = Watch(self._wanted, member, self._history)
        on_body = in_lines(partial(self._told, watch))
        call: Call = Call(
            self._world,
            self._random.randrange(3 * MILLISECOND),
            on_answer=partial(self._finished, watch),
            on_lost=partial(self._lost, watch),
            on_head=partial(self._begun, watch),
            on_body=lambda data: on_body(data) if call.answer.status == 200 else None,
            hiccups=True,
        )
        self._call = call
        member.open(call, form_request("GET", self._wanted.target()))
        if self._wanted.stream:
            after = self._random.randrange(8 * SECOND)
            self._world.clock.after(after, partial(self._leave, call, watch))

    def _leave(self, call: Call | None, watch: Watch | None) -> None:
        """Start a new watch, and close `watch` once its pending events have had time to arrive."""
        if call is None or watch is None or watch is not self._watch:
            return
        self._watch = None
        if not call.is_over:
            close = partial(self._close, call, watch, watch.member.etcd_index)
            # Wait longer if `small_steps` is set, because the member then delivers events slowly.
            waits = SECOND if self._world.options.small_steps else _ON_THE_WAY_US
            self._world.clock.after(waits, close)
        self._next(self._draw(self._random))

    def _close(self, call: Call, watch: Watch, etcd_index: int) -> None:
        watch.require_told(etcd_index)
        call.hang_up()

    def _begun(self, watch: Watch, answer: Answer) -> None:
        if answer.status == 200:
            watch.begin(answer.etcd_index)

    def _told(self, watch: Watch, body: bytes) -> None:
        watch.tell(body)
        self._world.count("events told")
        self._world.trace(f"watcher {self._number} is told {body!r}")

    def _finished(self, watch: Watch, answer: Answer) -> None:
        if watch is not self._watch:
            return
        wanted = watch.wanted
        if answer.status != 200:
            self._check_refusal(wanted, answer)
            self._next(self._draw(self._random))
        elif watch.last is not None and not wanted.stream:
            self._next(wanted._replace(wait_index=watch.last.etcd_index + 1))
        else:
            # A member may close a watch without an event only if it restored a snapshot that
            # skipped more events than the history holds.
            missed = watch.member.etcd_index - watch.start_index
            if missed < _HISTORY:
                raise Unsafe(f"{wanted} ends without an event, and only {missed} were missed")
            self._next(self._draw(self._random))

    def _check_refusal(self, wanted: Wanted, answer: Answer) -> None:
        self._world.count(f"watches refused with {answer.status}")
        if answer.status == 400 and b'"errorCode":401' in answer.body:
            if wanted.wait_index > answer.etcd_index - _HISTORY:
                raise Unsafe(f"{wanted} is told at {answer.etcd_index} that this is forgotten")
        elif answer.status != 401 and b'"errorCode":300' not in answer.body:
            raise Unsafe(f"{wanted} is answered {answer}")

    def _lost(self, watch: Watch) -> None:
        if watch is not self._watch:
            return
        if not watch.member.process.ended:
            # Skip this check if the member has exited, because it may have applied a change without
            # sending the event.
            watch.require_told(watch.member.etcd_index)
        self._world.count("watches cut off")
        last = watch.last
        wanted = watch.wanted
        if last is not None and not wanted.stream:
            wanted = wanted._replace(wait_index=last.etcd_index + 1)
        elif wanted.wait_index == 0 and watch.start_index >= 0 and not wanted.stream:
            # Resume from the index at which this watch began, so that no event is missed.
            wanted = wanted._replace(wait_index=watch.start_index + 1)
        self._next(wanted)

    def _next(self, wanted: Wanted) -> None:
        self._watch = None
        self._wanted = wanted
        self._rest()

    def _draw(self, rng: Random) -> Wanted:
        name = str(rng.randint(1, self._world.options.keys))
        is_stream = rng.random() < 0.4
        index = 0
        if rng.random() < 0.4:
            index = max(1, self._history.last_index + rng.randrange(-50, 3))
        match rng.randrange(3):
            case 0:
                return Wanted(rng.choice(_PATHS) + name, False, is_stream, index)
            case 1:
                path = f"{DIRECTORIES}{name}/{rng.choice('xy')}"
                return Wanted(path, rng.random() < 0.3, is_stream, index)
            case _:
                paths = (*_TREES, DIRECTORIES + name)
                return Wanted(rng.choice(paths), True, is_stream, index)
