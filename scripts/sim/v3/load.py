"""All clients of the v3 API in one simulation, and the processes in which they run."""

from collections.abc import Callable
from functools import partial
from itertools import count
from typing import Final

from raft.sim import World
from scripts.sim.actor import Actor
from scripts.sim.options import Load
from scripts.sim.records.v3 import V3History
from scripts.sim.records.v3_rights import PRIVATE, USER
from scripts.sim.v2.auth_admin import ROOT
from scripts.sim.v3.bystanders import Bystanders
from scripts.sim.v3.clients import V3Client
from scripts.sim.v3.downloads import V3Downloader
from scripts.sim.v3.idle_watches import IdleWatcher, QuietWriter
from scripts.sim.v3.member_channel import Member
from scripts.sim.v3.process import ClientProcess
from scripts.sim.v3.users import V3Admin, V3User
from scripts.sim.v3.watchers import EVERYTHING, RANGES, KeyRange, V3Watcher
from scripts.sim.v3.writer import V3Writer

# The number of revisions that compactions retain
_KEPT_REVISIONS: Final = 30
_IDLE_WATCHERS: Final = 8


class V3Load:
    """The v3 workload. Long stalls are limited to read-only processes, so that writes continue."""

    def __init__(
        self,
        world: World,
        load: Load,
        history: V3History,
        find: Callable[[], Member | None],
    ) -> None:
        """Start the clients, which pick running members with `find`."""
        self._history = history
        self._make_process = partial(ClientProcess, world, load=load, find=find)
        self._processes: list[ClientProcess] = []
        self._actors: list[Actor | V3Watcher] = []
        self._watchers: list[V3Watcher] = []
        self._downloaders: list[V3Downloader] = []
        self._numbers = count()
        self._bystanders = None
        if load.greedy_streams or load.slow_uploads:
            self._bystanders = Bystanders(
                world, history, find, load.greedy_streams, load.slow_uploads
            )
        for number in range(load.v3_clients):
            process = self._start(ROOT[0])
            client = V3Client(
                process.world,
                history,
                number,
                process.find,
                kept_revisions=_KEPT_REVISIONS,
                value_bytes=load.value_bytes,
            )
            self._actors.append(client)
            if number % 2:
                self._actors.append(V3Writer(process, history, number))
                continue
            reader = self._start(ROOT[0], load.stall_seconds)
            self._watchers += [
                self._watch(reader, EVERYTHING),
                self._watch(reader, RANGES[1 + (world.options.seed + number) % (len(RANGES) - 1)]),
            ]
            self._downloaders.append(V3Downloader(reader, history, number))
        if load.idle_watches:
            process = self._start(ROOT[0])
            self._actors.append(QuietWriter(process))
            self._actors += (
                IdleWatcher(process.world, history, next(self._numbers), process.find, EVERYTHING)
                for _ in range(_IDLE_WATCHERS)
            )
        if load.v3_clients and load.auth_seconds:
            admin, user = self._start(ROOT[0]), self._start(USER)
            self._actors += (
                V3Admin(admin.world, admin.find, ROOT, load.auth_seconds),
                V3User(user.world, history, user.find),
                self._watch(user, PRIVATE),
            )

    def _start(self, user: str, stall_seconds: float = 0.0) -> ClientProcess:
        name = f"v3 process {len(self._processes)}"
        self._processes.append(self._make_process(name, user=user, stall_seconds=stall_seconds))
        return self._processes[-1]

    def _watch(self, process: ClientProcess, key_range: KeyRange) -> V3Watcher:
        number = next(self._numbers)
        return V3Watcher(process.world, self._history, number, process.find, key_range)

    def heal(self) -> None:
        for process in self._processes:
            process.heal()

    def stop(self) -> None:
        """Stop sending new requests. Downloads and watches in progress continue."""
        for actor in (*self._actors, *self._downloaders):
            actor.stop()
        for watcher in self._watchers:
            watcher.stay()
        if self._bystanders is not None:
            self._bystanders.stop()

    def unrest(self, members: tuple[int, ...]) -> str:
        """Describe what is still pending. If nothing is, disconnect all clients and return "".

        Connections to any member whose ID is not in `members` are cut first.
        """
        if any(process.is_stalled for process in self._processes):
            return "a client is stalled"
        for process in self._processes:
            process.disconnect(kept=members)
        if any(downloader.is_busy for downloader in self._downloaders):
            return "a download does not end"
        for watcher in self._watchers:
            if watcher.next_revision <= self._history.revision:
                return f"a watch still waits for revision {watcher.next_revision}"
        while self._watchers:
            self._watchers.pop().stop()
        for process in self._processes:
            process.disconnect()
        return "" if self._bystanders is None else self._bystanders.unrest()
