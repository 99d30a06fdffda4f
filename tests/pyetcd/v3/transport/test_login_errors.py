"""A login that fails for a temporary reason gets an error that Go's watches survive."""

from urllib.parse import unquote

import hpack
import pytest

from pyetcd.base.scheduler import Scheduler
from pyetcd.protocol import v3_errors as errors
from pyetcd.protocol.framing import frames as f
from pyetcd.protocol.v3_errors import RESOURCE_EXHAUSTED, UNAVAILABLE, V3Error
from pyetcd.v3.transport.grpc import GrpcCall, GrpcServer
from tests.pyetcd.v3.fake_services import Timers
from tests.pyetcd.v3.transport.grpc_calls import METHODS
from tests.support.http2 import OneConnection, field, head

GO = "grpc-go/1.80.0"
STOPPED = (UNAVAILABLE, "etcdserver: server stopped")
TEMPORARY = [
    STOPPED,
    (UNAVAILABLE, "etcdserver: leader changed"),
    errors.NO_LEADER,
    errors.TIMED_OUT,
    errors.RESTORING,
    errors.TOO_MANY_REQUESTS,
    errors.OLD_AUTH_REVISION,
]


def sent_for(
    error: tuple[int, str], agent: str, name: str = "Auth.Authenticate"
) -> tuple[int, str]:
    """Fail a waiting call with an error, and return the status that its client receives."""
    calls: list[GrpcCall] = []
    methods = {name: lambda _, call: calls.append(call)}
    connection = OneConnection(GrpcServer(methods, Scheduler(Timers().call_later, float)).open)
    headers = {":path": METHODS[name][0], "content-type": "application/grpc", "user-agent": agent}
    fields = b"".join(field(key.encode(), text.encode()) for key, text in headers.items() if text)
    connection.receive(f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, b""))
    connection.receive(head(1, b"\x83\x86" + fields, end=False))
    connection.receive(f.frame(f.DATA, f.END_STREAM, f.number(1), bytes(5)))
    (call,) = calls
    if error == STOPPED:
        call.on_cancel(lambda: None)
        call.on_shutdown()
    else:
        call.fail(V3Error(*error))
    connection.turn()
    (block,) = (frame.payload for frame in connection.frames() if frame.kind == f.HEADERS)
    trailers = dict(hpack.Decoder().decode(block))
    return int(trailers["grpc-status"]), unquote(trailers["grpc-message"])


@pytest.mark.parametrize("error", TEMPORARY)
def test_temporary_failure_is_unavailable_with_a_message_that_go_does_not_know(error):
    assert sent_for(error, GO) == (UNAVAILABLE, f"{error[1]}; retry the login")


@pytest.mark.parametrize("error", [errors.NOT_SENT, errors.PROPOSAL_TIMED_OUT])
def test_go_still_repeats_a_login_that_was_not_sent(error):
    assert sent_for(error, GO) == errors.NOT_SENT
    assert sent_for(error, "grpc-python/1.80.0") == error


@pytest.mark.parametrize("error", TEMPORARY)
def test_other_calls_and_our_own_clients_get_the_exact_error(error):
    assert sent_for(error, GO, "KV.Range") == sent_for(error, "") == error


@pytest.mark.parametrize(
    "error",
    [
        errors.AUTH_FAILED,
        errors.AUTH_NOT_ENABLED,
        errors.NOT_SUPPORTED_BY_LEARNERS,
        (RESOURCE_EXHAUSTED, "grpc: received message larger than max (9 vs. 8)"),
    ],
)
def test_permanent_failure_keeps_its_error(error):
    assert sent_for(error, GO) == error
