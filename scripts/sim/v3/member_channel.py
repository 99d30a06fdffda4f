"""The connections from a simulated client to one member; implements `Channel`."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from functools import partial
from itertools import count
from typing import Final, NamedTuple, Protocol

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.rpc import (
    WatchCancelRequest,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from pyetcd.protocol.v3_errors import V3Error
from raft.sim import Clock, Unsafe, World
from scripts.sim.network.http2_client import LOST, Http2Client
from scripts.sim.network.link import Capacity, Link, Process, do_nothing
from scripts.sim.network.wire import Call, json_request
from scripts.sim.v3.channel import MAX_ATTEMPTS, RETRY_US, OnAnswer, is_retried
from scripts.sim.v3.protocols import METHODS, NO_RESPONSE, GrpcRpc, JsonRpc, OnEnd, OnMessage

# The interruption interval: on every Nth read that ends partway through a watch response, the
# client sends another request. This tests that the member does not interleave its responses.
_INTERRUPTED: Final = 10


class Dialect(Enum):
    """How a client encodes its calls."""

    GRPC = "gRPC"
    JSON = "JSON over HTTP/1.1"
    JSON_HTTP2 = "JSON over HTTP/2"


class Profile(NamedTuple):
    """A client's settings and network conditions."""

    # The common name in the client's certificate
    user: str
    dialect: Dialect
    delay_us: int
    capacity: Capacity
    # The flow-control window for each HTTP/2 stream, in bytes
    window: int
    # How long the client waits for a request to complete, including retries
    patience_us: int


class Member(Protocol):
    """A member that accepts simulated connections, such as a `SimulatedMember`."""

    @property
    def process(self) -> Process: ...

    def accept(self, link: Link) -> None: ...

    def open(self, call: Call, data: bytes) -> None:
        """Accept `call`, and send the HTTP/1.1 request `data` over it."""


class MemberChannel:
    """A client's channel to one member.

    Its calls either share one HTTP/2 connection or each use their own HTTP/1.1 connection.
    """

    def __init__(self, world: World, clock: Clock, member: Member, profile: Profile) -> None:
        """Create a channel whose deadlines and retries run on the client's `clock`."""
        self.member = member
        self._world = world
        self._clock = clock
        self._profile = profile
        self._links: list[Link] = []
        self._connection: Http2Client | None = None
        self._watches: _WatchStream | None = None

    def links(self) -> list[Link]:
        self._links = [link for link in self._links if not link.is_over]
        return self._links.copy()

    def offers(self, name: str) -> bool:
        return self._profile.dialect is Dialect.GRPC or bool(METHODS[name].http_paths)

    def stream(
        self,
        name: str,
        request: Message,
        on_message: OnMessage,
        on_end: OnEnd,
        *,
        reads: bool = True,
    ) -> Callable[[], None]:
        """Send a request once, without a deadline, and return a function that cancels it.

        If `reads` is false, an HTTP/2 client never reads the response, which stalls only this
        stream.
        """
        profile = self._profile
        self._world.count(f"v3 calls with {profile.dialect.value}")
        rpc = (GrpcRpc if profile.dialect is Dialect.GRPC else JsonRpc)(name, on_message, on_end)
        if profile.dialect is not Dialect.JSON:
            connection = self._connect()
            stream_id = rpc.start(connection, rpc.on_data)
            connection.send_data(stream_id, rpc.encode(request), is_last=True)
            if not reads:
                connection.stop_reading(stream_id)
            return rpc.cancel
        call = Call(
            self._world,
            profile.delay_us,
            on_answer=lambda _: rpc.on_end({}),
            on_lost=partial(rpc.on_reset, LOST),
            on_body=rpc.on_data,
            capacity=profile.capacity,
            user=profile.user,
            hiccups=name == "Watch.Watch",
        )
        self._links = [*self.links(), call]
        self.member.open(call, json_request("POST", rpc.path.decode(), request.to_json()))
        return call.hang_up

    def ask_once(self, name: str, request: Message, on_answer: OnAnswer, wait_us: int = 0) -> None:
        """Like `ask`, but without retries. A nonzero `wait_us` overrides the client's timeout."""
        messages: list[Message] = []
        is_answered = False

        def answer(error: V3Error | None) -> None:
            nonlocal is_answered
            if not is_answered:
                is_answered = True
                cancel()
                if error is None and len(messages) != 1:
                    raise Unsafe(f"{name} ends with OK after {len(messages)} responses")
                on_answer(error or messages[0])

        cancel = self.stream(name, request, messages.append, answer)
        give_up = partial(answer, V3Error(*NO_RESPONSE))
        self._clock.after(wait_us or self._profile.patience_us, give_up)

    def ask(self, name: str, request: Message, on_answer: OnAnswer) -> None:
        deadline = self._clock.now + self._profile.patience_us

        def attempt(number: int) -> None:
            left = max(1, deadline - self._clock.now)
            self.ask_once(name, request, partial(answered, number), left)

        def answered(number: int, response: object) -> None:
            has_time = number < MAX_ATTEMPTS and self._clock.now + RETRY_US < deadline
            if has_time and is_retried(name, response) and not self.member.process.ended:
                self._world.count("v3 requests retried")
                self._clock.after(RETRY_US, partial(attempt, number + 1))
            else:
                on_answer(response)

        attempt(1)

    def watch(
        self,
        request: WatchCreateRequest,
        on_response: Callable[[WatchResponse], None],
        on_end: Callable[[], None],
    ) -> Callable[[], None]:
        if self._profile.dialect is not Dialect.GRPC:
            create = WatchRequest(create_request=request)
            return self.stream("Watch.Watch", create, on_response, lambda _: on_end())
        if self._watches is None or self._watches.is_over:
            self._watches = _WatchStream(self._connect())
        return self._watches.add(_Watch(request, on_response, on_end))

    def ping(self, on_pong: Callable[[], None]) -> None:
        """Send an HTTP/2 PING."""
        self._connect().ping(on_pong)

    def _connect(self) -> Http2Client:
        if self._connection is None or self._connection.is_over:
            profile = self._profile
            self._connection = Http2Client(
                self._world, profile.delay_us, profile.capacity, profile.user, profile.window
            )
            self._links.append(self._connection)
            self.member.accept(self._connection)
            self._connection.greet()
        return self._connection


@dataclass(slots=True)
class _Watch:
    request: WatchCreateRequest
    on_response: Callable[[WatchResponse], None]
    on_end: Callable[[], None]
    id: int | None = None
    is_cancelled: bool = False


class _WatchStream:
    """A gRPC stream shared by several watches. Like Go's client, it creates them one at a time."""

    def __init__(self, connection: Http2Client) -> None:
        self.is_over = False
        self._connection = connection
        self._rpc = GrpcRpc("Watch.Watch", self._on_response, self._on_end)
        self._stream_id = self._rpc.start(connection, self._on_data)
        self._interruptions = count()
        self._extra: _Watch | None = None
        self._uncreated: deque[_Watch] = deque()
        self._watches: dict[int, _Watch] = {}

    def add(self, watch: _Watch) -> Callable[[], None]:
        """Create a watch, and return a function that cancels it."""
        self._uncreated.append(watch)
        if len(self._uncreated) == 1:
            self._send(WatchRequest(create_request=watch.request))
        return partial(self._cancel, watch)

    def _cancel(self, watch: _Watch) -> None:
        watch.is_cancelled = True
        if watch.id in self._watches:
            self._send(WatchRequest(cancel_request=WatchCancelRequest(watch.id)))

    def _send(self, request: WatchRequest) -> None:
        if not self.is_over:
            self._connection.send_data(self._stream_id, self._rpc.encode(request), is_last=False)

    def _on_data(self, data: bytes) -> None:
        """Decode responses, occasionally adding or cancelling an extra watch mid-message."""
        self._rpc.on_data(data)
        if self._rpc.is_within_message and next(self._interruptions) % _INTERRUPTED == 0:
            self._connection.world.count("v3 responses interrupted")
            if self._extra is None:
                self._extra = _Watch(WatchCreateRequest(b"never written"), do_nothing, do_nothing)
                self.add(self._extra)
            else:
                self._cancel(self._extra)
                self._extra = None

    def _on_response(self, response: WatchResponse) -> None:
        if response.created and self._uncreated:
            watch = self._uncreated.popleft()
            watch.id = response.watch_id
            self._watches[watch.id] = watch
            if self._uncreated:
                self._send(WatchRequest(create_request=self._uncreated[0].request))
            if watch.is_cancelled and not response.canceled:
                self._cancel(watch)
        elif response.created or response.watch_id not in self._watches:
            raise Unsafe(f"a response for a watch that does not exist: {response}")
        watch = self._watches[response.watch_id]
        if response.canceled:
            del self._watches[response.watch_id]
        if not watch.is_cancelled:
            watch.on_response(response)

    def _on_end(self, _: V3Error | None) -> None:
        self.is_over = True
        for watch in (*self._watches.values(), *self._uncreated):
            if not watch.is_cancelled:
                watch.on_end()
