"""python-etcd3's exceptions. The `__cause__` of each is the client's error, which has details."""

import sys
from enum import Enum
from functools import cache
from typing import Any, Final

from pyetcd.client import ClientError, Closed, Compacted, Refused, Unavailable
from pyetcd.client.v3.watch_connection import Disconnected
from pyetcd.protocol import v3_errors


class Etcd3Exception(Exception):
    """The base class of these exceptions, except for `RpcError`."""


class WatchTimedOut(Etcd3Exception):
    """A watch was not created in time, or no event arrived in time."""


class InternalServerError(Etcd3Exception):
    """The response was invalid."""


class ConnectionFailedError(Etcd3Exception):
    """No member could execute the request. A write may still have been applied."""

    def __str__(self) -> str:
        return "etcd connection failed"


class ConnectionTimeoutError(Etcd3Exception):
    """No member responded within the client's `timeout`. A write may still have been applied."""

    def __str__(self) -> str:
        return "etcd connection timeout"


class NoServerAvailableError(Etcd3Exception):
    """Never raised, because every request tries all endpoints. Programs may still catch it."""


class PreconditionFailedError(Etcd3Exception):
    """The cluster's state rules out the request, for example because a lease ID is taken."""


class RevisionCompactedError(Etcd3Exception):
    """A watch needs events that have been compacted. It can start at `compacted_revision`."""

    def __init__(self, compacted_revision: int) -> None:
        super().__init__(compacted_revision)
        self.compacted_revision = compacted_revision


class StatusCode(Enum):
    """The gRPC status codes with which a server rejects requests."""

    UNKNOWN = v3_errors.UNKNOWN
    INVALID_ARGUMENT = v3_errors.INVALID_ARGUMENT
    DEADLINE_EXCEEDED = v3_errors.DEADLINE_EXCEEDED
    NOT_FOUND = v3_errors.NOT_FOUND
    PERMISSION_DENIED = v3_errors.PERMISSION_DENIED
    RESOURCE_EXHAUSTED = v3_errors.RESOURCE_EXHAUSTED
    FAILED_PRECONDITION = v3_errors.FAILED_PRECONDITION
    OUT_OF_RANGE = v3_errors.OUT_OF_RANGE
    UNIMPLEMENTED = v3_errors.UNIMPLEMENTED
    UNAVAILABLE = v3_errors.UNAVAILABLE
    DATA_LOSS = v3_errors.DATA_LOSS
    UNAUTHENTICATED = v3_errors.UNAUTHENTICATED


class RpcError(Exception):
    """Any other rejection. It is also a `grpc.RpcError` if the program has imported `grpc`."""

    def __init__(self, code: StatusCode, details: str) -> None:
        super().__init__(details)
        self._code = code

    def __reduce__(self) -> tuple[object, ...]:
        # The subclass for `grpc` is created at run time, so it cannot be pickled by name.
        create = RpcError if type(self) is RpcError else _rpc_error
        return create, (self._code, self.details()), vars(self)

    def code(self) -> Any:
        """Return the `StatusCode`, or the `grpc.StatusCode` if the program has imported `grpc`."""
        return getattr(sys.modules.get("grpc"), "StatusCode", StatusCode)[self._code.name]

    def details(self) -> str:
        """Return the server's message."""
        return str(self)


def _rpc_error(code: StatusCode, details: str) -> RpcError:
    base = getattr(sys.modules.get("grpc"), "RpcError", None)
    return (RpcError if base is None else _also_derived_from(base))(code, details)


@cache
def _also_derived_from(base: type) -> type[RpcError]:
    return type("RpcError", (RpcError, base), {})


# `Refused` has an HTTP status, which several codes share, so its message is looked up first.
_CODE_BY_MESSAGE: Final = {
    error[1]: StatusCode(error[0]) for error in vars(v3_errors).values() if isinstance(error, tuple)
}
_CODE_BY_STATUS: Final = {v3_errors.http_status(code.value): code for code in reversed(StatusCode)}
_CLASS_BY_CODE: Final = {
    StatusCode.UNAVAILABLE: ConnectionFailedError,
    StatusCode.DEADLINE_EXCEEDED: ConnectionTimeoutError,
    StatusCode.FAILED_PRECONDITION: PreconditionFailedError,
}


def translate(error: Exception, *, has_timed_out: bool = False) -> Exception:
    """Return what python-etcd3 raises in the situation in which `Client` raises `error`."""
    translated: Exception
    match error:
        case Refused():
            # The reason for cancelling a watch may have the form "rpc error: ... desc = MESSAGE".
            message = error.message.rpartition(" desc = ")[2]
            code = _CODE_BY_MESSAGE.get(message) or _CODE_BY_STATUS.get(
                error.status, StatusCode.UNKNOWN
            )
            kind = _CLASS_BY_CODE.get(code)
            translated = kind(message) if kind else _rpc_error(code, message)
        case Unavailable():
            translated = ConnectionTimeoutError() if has_timed_out else ConnectionFailedError()
        case Disconnected():
            translated = ConnectionFailedError()
        case Compacted():
            translated = RevisionCompactedError(error.revision)
        case Closed():
            translated = ValueError(str(error))
        case ClientError():
            translated = InternalServerError(str(error))
        case _:
            return error
    translated.__cause__ = error
    return translated


def for_callback(error: Exception) -> Exception:
    """Return a translated error as a watch callback expects it: a lost connection is gRPC's."""
    if not isinstance(error, ConnectionFailedError):
        return error
    unavailable = _rpc_error(StatusCode.UNAVAILABLE, str(error.__cause__))
    unavailable.__cause__ = error.__cause__
    return unavailable
