"""`GrpcTransport` sends v3 requests as gRPC, or to the JSON gateway if that is impossible."""

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from typing import Final

from pyetcd.base.system import real_time as time
from pyetcd.client.grpc.methods import PROBE, Rpc, common_headers, headers_of, rpc_of
from pyetcd.client.grpc.protocol import NO_STATUS, UNAVAILABLE, Call, GrpcConnection, NotHttp2
from pyetcd.client.http import ByteStream
from pyetcd.client.pool import Pool
from pyetcd.client.reasons import is_tls_error, untrusted
from pyetcd.client.request import JSON, Answer, EndpointRequest
from pyetcd.client.round_trip import RoundTrip
from pyetcd.client.transport import (
    CONTINUE_SECONDS,
    Address,
    NoAnswer,
    base_url,
    server_error,
    split_url,
)
from pyetcd.protocol.framing.frames import Http2Error

# How long an endpoint is reached through its gateway before gRPC is tried again
GATEWAY_SECONDS: Final = 300.0
_UNIMPLEMENTED: Final = 12
# Shows whether the gateway responds. A proxy may forward no other path than those of the v3 API.
_GATEWAY_CHECK: Final = EndpointRequest(
    "POST",
    "/v3/kv/range",
    b'{"key": "AA==", "count_only": true, "serializable": true}',
    timeout_seconds=CONTINUE_SECONDS,
    is_urgent=True,
)


class _Unclear(Exception):
    """gRPC did not get through, but that may be because the server is down."""


class GrpcTransport[S: ByteStream](ABC):
    """What the transports with and without an event loop have in common."""

    def __init__(self, pool: Pool[S]) -> None:
        """Create a transport that uses `pool` to open connections and to reach the gateway."""
        self.pool = pool
        self.round_trip = RoundTrip()
        # The address of each endpoint. It is None if the endpoint has a path, which gRPC lacks.
        self._addresses: dict[str, Address | None] = {}
        self._gateway_until: dict[str, float] = {}

    def address_of(self, endpoint: str) -> Address | None:
        """Return where to send gRPC calls, or None if the endpoint's gateway must be used."""
        if endpoint not in self._addresses:
            address, target = split_url(endpoint, f"{base_url(endpoint)}/")
            self._addresses[endpoint] = address._replace(is_http2=True) if target == "/" else None
        if endpoint in self._gateway_until and time.monotonic() < self._gateway_until[endpoint]:
            return None
        return self._addresses[endpoint]

    async def exchange(
        self, endpoint: str, url: str, request: EndpointRequest, headers: Mapping[str, str]
    ) -> tuple[Answer, str]:
        """Send a request that has a `message`, as described for `Transport.exchange`."""
        assert request.message is not None, "not a v3 request"
        method, address = rpc_of(request.message), self.address_of(endpoint)
        started_at = time.monotonic()
        if method is not None and method.target == request.target and address is not None:
            data = request.message.encode()
            answer = await self._call(endpoint, address, method, data, request, headers)
            # The gateway knows best how to report a method that this server or proxy lacks.
            if answer is not None and answer.code != _UNIMPLEMENTED:
                self.round_trip.note_response(started_at)
                return answer, ""
        # If the gateway does not work either, the next request tries gRPC again.
        try:
            answer, location = await self.pool.exchange(
                endpoint, url, request.as_json(), headers, None
            )
        except NoAnswer:
            self._gateway_until.pop(endpoint, None)
            raise
        if answer.status >= 400 and not answer.body.startswith(b"{"):
            self._gateway_until.pop(endpoint, None)
        self.round_trip.note_response(started_at)
        return answer, location

    @abstractmethod
    async def _call(
        self,
        endpoint: str,
        address: Address,
        method: Rpc,
        data: bytes,
        request: EndpointRequest,
        headers: Mapping[str, str],
    ) -> Answer | None:
        """Send a request as gRPC. Return None, having sent nothing, if `dial` returns None."""

    async def dial(
        self, endpoint: str, address: Address, open_stream: Callable[[], Awaitable[S]]
    ) -> tuple[S, GrpcConnection] | None:
        """Return a connection that has passed a probe, or None if only HTTP/1.1 gets through.

        Raises TimeoutError if the stream does, and NoAnswer if the endpoint is down.
        """
        for is_up in (False, True):
            try:
                greeted = await self._greet(endpoint, address, open_stream)
            except _Unclear:
                # A balancer without members closes connections, as may a server without HTTP/2. If
                # HTTP/1.1 works, try again, because a member may have come back in the meantime.
                if not is_up:
                    await self._check_gateway(endpoint)
            else:
                if greeted is not None:
                    return greeted
                break
        self._gateway_until[endpoint] = time.monotonic() + GATEWAY_SECONDS
        return None

    async def _greet(
        self, endpoint: str, address: Address, open_stream: Callable[[], Awaitable[S]]
    ) -> tuple[S, GrpcConnection] | None:
        started_at = time.monotonic()
        try:
            stream = await open_stream()
        except TimeoutError:
            raise
        except OSError as error:
            if is_tls_error(error) and not untrusted(error):
                raise _Unclear from error  # The server may have refused to negotiate HTTP/2.
            raise address.failure(endpoint, error) from error
        self.round_trip.note_connecting(started_at)
        connection, is_grpc = GrpcConnection(), False
        try:
            probe = await send_probe(stream, connection, address)
            self.round_trip.note_connecting(started_at)
            # Only a proxy without a member for this path responds to a probe with UNAVAILABLE.
            is_grpc = probe.code not in (NO_STATUS, UNAVAILABLE) and connection.is_accepting
        except NotHttp2:
            self.round_trip.note_connecting(started_at)
            return None
        except TimeoutError:
            raise
        except (OSError, Http2Error) as error:
            raise _Unclear from error
        finally:
            if not is_grpc:
                stream.close()
        if is_grpc:
            return stream, connection
        # A proxy may accept HTTP/2 but forward it as HTTP/1.1, in which there is no such path.
        if probe.page is not None and probe.http_status < 500:
            return None
        raise _Unclear

    async def _check_gateway(self, endpoint: str) -> None:
        """Raise NoAnswer unless the gateway responds, so that no write is left in doubt."""
        url, headers = base_url(endpoint) + _GATEWAY_CHECK.target, {"Content-Type": JSON}
        try:
            answer, _ = await self.pool.exchange(endpoint, url, _GATEWAY_CHECK, headers, None)
        except NoAnswer as none:
            raise NoAnswer(replace(none.attempt, unsent=True)) from none
        if answer.status >= 500:
            raise NoAnswer(server_error(endpoint, answer, unsent=True))


async def send_probe[S: ByteStream](
    stream: S, connection: GrpcConnection, address: Address
) -> Call:
    """Send a probe on a connection that nobody else reads, and return it once it is over."""
    probe = Call(headers_of(PROBE, common_headers(address), {}), b"")
    connection.start(probe)
    while not probe.is_over:
        await pump(stream, connection)
    return probe


async def pump[S: ByteStream](stream: S, connection: GrpcConnection) -> None:
    """Send a connection's output, and handle the next input. Raises OSError or Http2Error."""
    connection.changed.clear()
    if connection.output:
        await stream.send(connection.pop_output())
    if not (data := await stream.receive()):
        raise ConnectionResetError
    connection.receive(data)
