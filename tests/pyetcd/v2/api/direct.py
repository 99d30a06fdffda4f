"""The handlers of keys on a server that applies proposals at once.

With `holds`, the proposals wait until the test applies them.
"""

from collections.abc import Callable, Sequence

from pyetcd.base.passwords import Bcrypt
from pyetcd.base.scheduler import Scheduler
from pyetcd.http import Route, Router
from pyetcd.server.apply import Applier
from pyetcd.server.cluster.membership import Membership
from pyetcd.server.commands import Command, encode
from pyetcd.server.requests.proposals import ReadDone
from pyetcd.server.requests.waiters import Client as Waiter
from pyetcd.server.requests.waiters import Done
from pyetcd.v2.api.authentication import Guard
from pyetcd.v2.api.keys import PREFIX, Keys
from pyetcd.v2.state import V2State
from pyetcd.v2.store import Store
from pyetcd.v2.users import V2Auth
from pyetcd.v3.machine.users import V3Auth
from raft import NORMAL, Entry
from tests.pyetcd.server.applied import Notes, waiter
from tests.support.http import Response, Wire, request

# 2016-01-26, in nanoseconds since the epoch.
NOW = 1_453_748_462_000_000_000
FORM = "Content-Type: application/x-www-form-urlencoded"


class DirectServer:
    """The parts of `MemberServer` that handlers of keys use."""

    is_ready = True

    def __init__(self) -> None:
        self.state = V2State()
        self.store = self.state.store
        self.applier = Applier([self.state], Membership(0xC1), Notes())
        self.cluster_id = 0xC1
        self.term = 3
        self.time = NOW
        self.commands: list[Command] = []
        # The deadline of the last command.
        self.last_sweep = 0
        self.holds = False
        self.held: list[tuple[Command, Done]] = []
        self.readers: list[ReadDone] = []
        self.timers: list[tuple[float, Callable[[], object]]] = []
        # Requests take no time, unless a test says otherwise.
        self.scheduler = Scheduler(self.call_later, float)

    @property
    def raft_index(self) -> int:
        return self.applier.raft_index

    def wall_clock(self) -> int:
        return NOW

    def timed(self, done, last_sweep=0):
        return lambda result: done(result, 0)

    def latest_cluster_time(self) -> int:
        return self.time

    def propose(
        self, command: Command, done: Done, last_sweep: int = 0, client: object = None
    ) -> None:
        self.commands.append(command)
        self.last_sweep = last_sweep
        if self.holds:
            self.held.append((command, done))
        else:
            self.apply(command, done)

    def apply(self, command: Command, done: Done) -> None:
        self.applier.waiters[1] = waiter(done)
        entry = Entry(self.raft_index + 1, self.term, NORMAL, encode(1, command), self.time)
        self.applier.apply([entry])

    def read_index(
        self, done: ReadDone, client: Waiter | None = None, request: object = None
    ) -> None:
        self.readers.append(done)

    def call_later(self, seconds: float, callback: Callable[[], object]) -> None:
        self.timers.append((seconds, callback))


class Client:
    """A client of one member."""

    def __init__(self) -> None:
        self.server = DirectServer()
        self.keys = Keys(self.server, self.server.store, Guard(V2Auth(), Bcrypt(), V3Auth()))
        handlers = {
            b"GET": self.keys.get,
            b"HEAD": self.keys.get,
            b"PUT": self.keys.put,
            b"POST": self.keys.post,
            b"DELETE": self.keys.delete,
        }
        prefix = PREFIX.encode()
        self.router = Router([Route(prefix + b"/", handlers), Route(prefix, handlers)])

    @property
    def store(self) -> Store:
        return self.server.store

    def begin(
        self,
        method: str,
        target: str,
        body: bytes = b"",
        *,
        headers: Sequence[str] = (FORM,),
        version: str = "1.1",
    ) -> Wire:
        """Send a request below `/v2/keys` on a new connection."""
        wire = Wire(self.router)
        return wire.send(request(method, PREFIX + target, body, headers, version))

    def ask(
        self, method: str, target: str, body: bytes = b"", *, headers: Sequence[str] = (FORM,)
    ) -> Response:
        """Send a request and return the answer."""
        wire = self.begin(method, target, body, headers=headers)
        assert not wire.crashes, wire.crashes
        return wire.response(method)

    def put(self, key: str, value: str = "v") -> Response:
        """Set a key."""
        return self.ask("PUT", key, b"value=" + value.encode())

    def command(self, method: str, target: str, body: bytes = b"", header: str = FORM) -> Command:
        """Return the command for a request without applying it."""
        self.server.holds = True
        self.begin(method, target, body, headers=(header,))
        while self.server.timers:
            self.run_timers()
        command, _ = self.server.held.pop()
        return command

    def run_timers(self) -> list[float]:
        """Run all timers; return their delays."""
        timers, self.server.timers = self.server.timers, []
        for _, callback in timers:
            callback()
        return [seconds for seconds, _ in timers]
