"""The way from the simulation's v3 clients to real members: Google's gRPC client, and real time."""

import asyncio
import random
import time
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial
from typing import Any, Final, TypeAlias

import grpc

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.auth_service import AuthenticateRequest
from pyetcd.protocol.messages.rpc import (
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
    WatchResponse,
)
from pyetcd.protocol.messages.services import SERVICES
from pyetcd.protocol.v3_errors import V3Error
from raft.sim import SECOND
from raft.sim.clock import Clock
from scripts.sim.v3.channel import OnAnswer
from scripts.soak.endpoints import Endpoint
from scripts.soak.members import RECOVERY_SECONDS, Unhealthy
from scripts.soak.names import PASSWORD, USER

Metadata: TypeAlias = list[tuple[str, str]]

METHODS: Final = {method.name: (path.decode(), method) for path, method in SERVICES.items()}
CALL_SECONDS: Final = 3.0
PROGRESS_SECONDS: Final = 0.2
# So that clients use a member soon after its restart.
OPTIONS: Final = [
    ("grpc.initial_reconnect_backoff_ms", 100),
    # Despite its name, this is the timeout for connecting, which includes the TLS handshake.
    ("grpc.min_reconnect_backoff_ms", 5_000),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    ("grpc.max_receive_message_length", -1),
]
# Otherwise, channels to the same member share a connection.
ALONE: Final = ("grpc.use_local_subchannel_pool", 1)


class RealClock(Clock):
    """Runs the actions of simulated clients in real time, and collects the problems they find."""

    def __init__(self) -> None:
        super().__init__()
        self.problems: list[str] = []
        self._loop = asyncio.get_running_loop()
        self._set()

    def after(self, delay: int, action: Callable[[], object]) -> None:
        if delay:
            self._loop.call_later(delay / SECOND, self._run, action)
        else:
            # In call order, which `call_later` does not guarantee.
            self._loop.call_soon(self._run, action)

    def _run(self, action: Callable[[], object]) -> None:
        self._set()
        try:
            action()
        except Exception as error:
            self.problems.append(f"{type(error).__name__}: {error}")

    def _set(self) -> None:
        self.now = time.monotonic_ns() // 1000


class GrpcChannel:
    """Implements `scripts.sim.v3.channel.Channel` for a real member."""

    def __init__(
        self,
        clock: Clock,
        endpoint: Endpoint,
        metadata: Metadata,
        options: Sequence[tuple[str, int]] = OPTIONS,
    ) -> None:
        """All requests have the `metadata`, which can change."""
        self._clock = clock
        self._metadata = metadata
        self.endpoint = endpoint
        if (login := endpoint.credentials) is None:
            self._channel = grpc.aio.insecure_channel(endpoint.address, options)
        else:
            files = (login.ca_file, login.key_file, login.cert_file)
            tls = grpc.ssl_channel_credentials(*(file.read_bytes() for file in files))
            self._channel = grpc.aio.secure_channel(endpoint.address, tls, options)
        self._requests: set[asyncio.Task[None]] = set()

    async def call(
        self,
        name: str,
        request: Message,
        seconds: float = CALL_SECONDS,
        decode: Callable[[bytes], object] | None = None,
    ) -> Any:
        """Call a method with one request, and return its response. Raises V3Error.

        `decode` replaces the decoder of responses.
        """
        try:
            if not METHODS[name][1].client_streams:
                function = self._function(name, decode)
                return await function(request, timeout=seconds, metadata=self._metadata)
            (response,) = [message async for message in self.stream(name, _once(request), seconds)]
            return response
        except grpc.aio.AioRpcError as error:
            raise V3Error(error.code().value[0], error.details() or "") from None

    def receive(self, name: str, request: Message) -> AsyncIterator[Any]:
        """Call a method that streams its responses. They can raise AioRpcError."""
        responses: AsyncIterator[Any] = self._function(name)(request, metadata=self._metadata)
        return responses

    def ask(self, name: str, request: Message, on_answer: OnAnswer) -> None:
        task = asyncio.create_task(self._ask(name, request, on_answer))
        self._requests.add(task)
        task.add_done_callback(self._requests.discard)

    async def _ask(self, name: str, request: Message, on_answer: OnAnswer) -> None:
        try:
            response = await self.call(name, request)
        except V3Error as error:
            response = error
        self._clock.after(0, partial(on_answer, response))

    def watch(
        self,
        request: WatchCreateRequest,
        on_response: Callable[[WatchResponse], None],
        on_end: Callable[[], None],
    ) -> Callable[[], None]:
        return asyncio.create_task(self._watch(request, on_response, on_end)).cancel

    async def _watch(
        self,
        request: WatchCreateRequest,
        on_response: Callable[[WatchResponse], None],
        on_end: Callable[[], None],
    ) -> None:
        try:
            async for response in self.stream("Watch.Watch", watch_requests(request)):
                self._clock.after(0, partial(on_response, response))
        except grpc.aio.AioRpcError:
            pass
        self._clock.after(0, on_end)

    async def stream(
        self, name: str, requests: AsyncIterator[Message], seconds: float | None = None
    ) -> AsyncIterator[Any]:
        """Send the requests of a stream, and return its responses. Raises AioRpcError."""
        call = self._function(name)(timeout=seconds, metadata=self._metadata)

        async def send() -> None:
            async for request in requests:
                await call.write(request)
            await call.done_writing()

        # Without this task, the client would leave one behind for each call that fails early.
        sending = asyncio.create_task(send())
        try:
            async for response in call:
                yield response
        finally:
            sending.cancel()
            await asyncio.gather(sending, return_exceptions=True)

    def _function(self, name: str, decode: Callable[[bytes], object] | None = None) -> Any:
        """Return the client's side of a method."""
        path, method = METHODS[name]
        create = self._channel.unary_unary
        if method.server_streams:
            create = self._channel.unary_stream
        if method.client_streams:
            create = self._channel.stream_stream
        return create(
            path,
            request_serializer=lambda message: message.encode(),
            response_deserializer=decode or method.response.decode,
        )

    def reconnect(self) -> GrpcChannel:
        """Return a channel to this member with a connection of its own."""
        return GrpcChannel(self._clock, self.endpoint, self._metadata, [*OPTIONS, ALONE])

    async def finish(self) -> None:
        """Wait for the responses to all requests."""
        await asyncio.gather(*self._requests)

    async def close(self) -> None:
        """Close the connection."""
        await self._channel.close()


async def _once(request: Message) -> AsyncIterator[Message]:
    yield request


async def watch_requests(request: WatchCreateRequest) -> AsyncIterator[Message]:
    """Create a watch, and ask for its progress regularly, like a Kubernetes server."""
    yield WatchRequest(create_request=request)
    while True:
        await asyncio.sleep(PROGRESS_SECONDS)
        yield WatchRequest(progress_request=WatchProgressRequest())


class Channels:
    """Channels to all members, also to those that are down, and to their balancer if any."""

    def __init__(
        self,
        clock: Clock,
        members: Sequence[Endpoint],
        rng: random.Random,
        balancer: Endpoint | None = None,
    ) -> None:
        self._metadata: Metadata = []
        # One for each member
        self.all = [GrpcChannel(clock, member, self._metadata) for member in members]
        balanced = [GrpcChannel(clock, balancer, self._metadata)] if balancer else []
        self._choices = self.all + balanced
        self._random = rng

    async def log_in(self) -> None:
        """Get a token for all members, unless a certificate logs in. Raises Unhealthy."""
        if self.all[0].endpoint.credentials is None:
            answer = await self.retry("Auth.Authenticate", AuthenticateRequest(USER, PASSWORD))
            self._metadata.append(("token", answer.token))

    def choose(self) -> GrpcChannel:
        """Return a channel to a random member, or to the balancer."""
        return self._random.choice(self._choices)

    async def retry(self, name: str, request: Message, channel: GrpcChannel | None = None) -> Any:
        """Retry a request until there is a response. It may be applied twice. Raises Unhealthy."""
        deadline = time.monotonic() + RECOVERY_SECONDS
        while True:
            try:
                return await (channel or self.choose()).call(name, request)
            except V3Error as error:
                if time.monotonic() > deadline:
                    raise Unhealthy(f"{name} fails: {error}") from None
                await asyncio.sleep(0.1)

    async def finish(self) -> None:
        """Wait for the responses to all requests."""
        for channel in self._choices:
            await channel.finish()

    async def close(self) -> None:
        """Close all connections."""
        for channel in self._choices:
            await channel.close()
