"""A finished request is freed without the garbage collector.

A member collects garbage after a number of objects, whatever their size, so a reference cycle per
request can keep gigabytes. Old cycles, such as those of a lock that has waited, stay for days.
"""

import gc
import json
import socket
from collections.abc import Iterator
from contextlib import suppress

import grpc
import pytest

from pyetcd.http import Request
from pyetcd.http.streams import Http2Stream
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseRevokeRequest
from pyetcd.protocol.messages.lock import LockRequest
from pyetcd.protocol.messages.rpc import LeaseKeepAliveRequest, PutRequest
from pyetcd.testing import Server
from scripts.harness.processes import wait_for
from tests.pyetcd.v3.transport.grpc_calls import call, callable_of
from tests.support.http import request

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("collector_off")]


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    """Start a server with the leases 7 and 8, of which the first one holds the lock "a"."""
    with Server() as server:
        with connect(server) as channel:
            for lease in (7, 8):
                call(channel, "Lease.LeaseGrant", LeaseGrantRequest(10_000, lease))
            call(channel, "Lock.Lock", LockRequest(b"a", 7))
        yield server


def connect(server: Server) -> grpc.Channel:
    return grpc.insecure_channel(f"{server.host}:{server.port}")


def assert_freed() -> None:
    def is_freed() -> bool:
        return not any(
            issubclass(type(instance), Request | Http2Stream) for instance in gc.get_objects()
        )

    wait_for(is_freed, 60, "requests to be freed")


def post(path: str, **body: object) -> bytes:
    return request("POST", f"/v3/{path}", json.dumps(body).encode())


HTTP_REQUESTS = {
    "failed write": post("kv/put", key="YQ==", lease=99),
    "failed write of v2": request("PUT", "/v2/keys/a?prevExist=true"),
    "failed coroutine": post("lease/revoke", ID=99),
    "failed member change": post("cluster/member/remove", ID=5),
    "work in steps": post("history/changes", key="YQ=="),
    "stream of requests": post("lease/keepalive", ID=7),
    "observer": post("election/observe", name="YQ=="),
}


@pytest.mark.parametrize("name", HTTP_REQUESTS)
def test_http_request_is_freed(server: Server, name: str) -> None:
    with socket.create_connection((server.host, server.port)) as connection:
        connection.sendall(HTTP_REQUESTS[name])
        assert connection.recv(1000).startswith(b"HTTP/1.1")
    assert_freed()


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("KV.Put", PutRequest(b"a", lease=99)),
        ("Lease.LeaseRevoke", LeaseRevokeRequest(99)),
        ("Lock.Lock", LockRequest(b"a", 8)),
    ],
)
def test_failed_call_is_freed(server: Server, name: str, message: Message) -> None:
    with connect(server) as channel, suppress(grpc.RpcError):
        callable_of(channel, name)(message, timeout=0.5)
        pytest.fail("the call succeeded")
    assert_freed()


def test_stream_closed_by_the_server_is_freed(server: Server) -> None:
    with connect(server) as channel:
        requests = iter([LeaseKeepAliveRequest(7)])
        assert len([*callable_of(channel, "Lease.LeaseKeepAlive")(requests)]) == 1
    assert_freed()
