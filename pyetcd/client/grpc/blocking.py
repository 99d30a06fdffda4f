"""Sends gRPC calls without an event loop. Each connection carries one call at a time."""

from collections.abc import Mapping
from contextlib import suppress

from pyetcd.base.system import real_time as time
from pyetcd.client.grpc.methods import Rpc, answer_of, check_end, common_headers, headers_of
from pyetcd.client.grpc.protocol import Call, GrpcConnection
from pyetcd.client.grpc.transport import GrpcTransport, pump, send_probe
from pyetcd.client.http import ByteStream
from pyetcd.client.messages import Messages, decode
from pyetcd.client.pool import Pool, ProgressLimit
from pyetcd.client.request import Answer, EndpointRequest
from pyetcd.client.transport import CONTINUE_SECONDS, FRESH_SECONDS, Address
from pyetcd.protocol.framing.frames import Http2Error
from pyetcd.protocol.messages import Message


class BlockingGrpc[S: ByteStream](GrpcTransport[S]):
    """The transport of pyetcdctl's short commands. The pool's streams must never suspend."""

    def __init__(self, pool: Pool[S]) -> None:
        super().__init__(pool)
        # The unused connection to each address, and when its last call ended
        self._idle: dict[Address, tuple[S, GrpcConnection, float]] = {}

    def close(self) -> None:
        while self._idle:
            self._idle.popitem()[1][0].close()

    async def _call(
        self,
        endpoint: str,
        address: Address,
        method: Rpc,
        data: bytes,
        request: EndpointRequest,
        headers: Mapping[str, str],
    ) -> Answer | None:
        fields = headers_of(method.path, common_headers(address), headers)
        call = Call(fields, data, method.is_open)
        call.is_write = not request.idempotent
        limit, first_limit = self.pool.limits(request, headers)
        deadline = self.pool.deadline()
        stream, pool, skipped = None, self.pool, self.pool.skipped[address.host]

        def has_other_address() -> bool:
            return pool.skipped[address.host] - skipped + 1 < pool.address_counts[address.host]

        async def open_stream() -> S:
            nonlocal stream
            deadline.restart(self.pool.connect_seconds or first_limit)
            stream = await self.pool.open(address, deadline.remaining())
            deadline.restart(CONTINUE_SECONDS if has_other_address() else first_limit)
            stream.remaining = deadline.remaining
            return stream

        try:
            deadline.restart(first_limit)
            found = await self._take_idle(address, deadline)
            while found is None:
                try:
                    if (found := await self.dial(endpoint, address, open_stream)) is None:
                        return None
                except TimeoutError:
                    if not has_other_address():
                        raise
                    pool.skipped[address.host] += 1
            stream, connection = found
            connection.start(call)
            deadline.restart(limit)
            while not (call.is_over or (call.messages and (request.streams or call.is_open))):
                await pump(stream, connection)
                if call in connection.changed:
                    deadline.restart(limit)
        except BaseException as error:
            if stream is not None:
                stream.close()
            if isinstance(error, OSError | Http2Error):
                # Only a request that was held back in time is worth a second, patient attempt.
                is_silent = stream is not None and "Expect" in headers and not call.has_sent
                raise self.pool.failure(endpoint, error, not call.has_sent, is_silent) from error
            raise
        if request.streams and call.messages:
            deadline.restart(0)
            stream.keep_alive()
            return Answer(200, b"", messages=_Messages(endpoint, method, stream, connection, call))
        if call.is_over and connection.is_accepting and address not in self._idle:
            self._idle[address] = stream, connection, time.monotonic()
        else:
            stream.close()
        return answer_of(call, method, endpoint)

    async def _take_idle(
        self, address: Address, deadline: ProgressLimit
    ) -> tuple[S, GrpcConnection] | None:
        """Return the unused connection to an address, if its member still responds."""
        if (idle := self._idle.pop(address, None)) is None:
            return None
        stream, connection, used_at = idle
        stream.remaining = deadline.remaining
        with suppress(OSError, Http2Error):
            if time.monotonic() - used_at > FRESH_SECONDS or stream.has_input():
                await send_probe(stream, connection, address)
            if connection.is_accepting:
                return stream, connection
        stream.close()
        return None


class _Messages[S: ByteStream](Messages[Message]):
    def __init__(
        self, endpoint: str, method: Rpc, stream: S, connection: GrpcConnection, call: Call
    ) -> None:
        self.endpoint = endpoint
        self._method = method
        self._stream = stream
        self._connection = connection
        self._call = call

    async def next(self) -> Message | None:
        call, connection = self._call, self._connection
        while not (call.messages or call.is_over):
            try:
                await pump(self._stream, connection)
            except (OSError, Http2Error) as error:
                # A TimeoutError with an errno comes from the kernel, and means a lost connection.
                if isinstance(error, TimeoutError) and error.errno is None:
                    raise
                connection.lose(str(error))
        if call.messages:
            return await decode(self._method.response, connection.take(call))
        check_end(call)
        return None

    def close(self) -> None:
        self._stream.close()
