"""The responses and constants of etcd's API, which behave like protobuf's generated classes."""

import sys
from typing import TYPE_CHECKING, Any, Final

from pyetcd.protocol.messages import Message, rpc
from pyetcd.protocol.messages.maintenance import AlarmType

NONE: Final = int(AlarmType.NONE)
NOSPACE: Final = int(AlarmType.NOSPACE)
CORRUPT: Final = int(AlarmType.CORRUPT)


class Compare:
    """The operators and targets of a comparison."""

    EQUAL, GREATER, LESS, NOT_EQUAL = map(int, rpc.CompareResult)
    VERSION, CREATE, MOD, VALUE, LEASE = map(int, rpc.CompareTarget)


class WatchCreateRequest:
    """The `filters` of a watch."""

    NOPUT, NODELETE = map(int, rpc.FilterType)


class Response:
    """A view of a message in which, as in protobuf, an absent part looks like an empty one."""

    def __init__(self, message: Message) -> None:
        self._message = message

    def HasField(self, name: str) -> bool:  # noqa: N802
        """Return whether a part such as `prev_kv` is present."""
        return getattr(self._message, name) is not None

    def WhichOneof(self, _group: str) -> str | None:  # noqa: N802
        """Return the name of the alternative that is present, such as "response_put"."""
        return next(filter(self.HasField, self._message.oneof()), None)

    def SerializeToString(self) -> bytes:  # noqa: N802
        """Return the message in protobuf's binary form."""
        return self._message.encode()

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Response) and self._message == other._message

    def __repr__(self) -> str:
        names = (name for name in self._message.fields() if getattr(self._message, name))
        fields = ", ".join(f"{name}={getattr(self, name)!r}" for name in names)
        return f"{type(self).__name__}({fields})"

    if not TYPE_CHECKING:  # Type checkers would accept any name if they saw `__getattr__`.

        def __getattr__(self, name):
            if name not in type(self).__annotations__:
                raise AttributeError(f"{type(self).__name__} has no field {name!r}")
            value = getattr(self._message, name)
            value = _view(self._message.fields()[name]() if value is None else value)
            setattr(self, name, value)  # Otherwise, each `kvs[index]` would convert the whole list.
            return value


def _view(value: Any) -> Any:
    if isinstance(value, list):
        return [*map(_view, value)]
    if isinstance(value, Message):
        return getattr(sys.modules[__name__], type(value).__name__)(value)
    return value


class ResponseHeader(Response):
    cluster_id: int
    member_id: int
    revision: int
    raft_term: int


class KeyValue(Response):
    key: bytes
    create_revision: int
    mod_revision: int
    version: int
    value: bytes
    lease: int


class RangeResponse(Response):
    header: ResponseHeader
    kvs: list[KeyValue]
    more: bool
    count: int


class PutResponse(Response):
    header: ResponseHeader
    prev_kv: KeyValue


class DeleteRangeResponse(Response):
    header: ResponseHeader
    deleted: int
    prev_kvs: list[KeyValue]


class ResponseOp(Response):
    response_range: RangeResponse
    response_put: PutResponse
    response_delete_range: DeleteRangeResponse
    response_txn: TxnResponse


class TxnResponse(Response):
    header: ResponseHeader
    succeeded: bool
    responses: list[ResponseOp]


class LeaseKeepAliveResponse(Response):
    header: ResponseHeader
    ID: int
    TTL: int


class LeaseTimeToLiveResponse(Response):
    header: ResponseHeader
    ID: int
    TTL: int
    grantedTTL: int  # noqa: N815
    keys: list[bytes]
