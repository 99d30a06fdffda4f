"""The comparisons and operations of a transaction."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import ClassVar, Self, TypeAlias

from pyetcd.client.etcd3.utils import AnyLease, Text, lease_to_id, to_bytes
from pyetcd.protocol.messages import rpc


class BaseCompare:
    """An attribute of a key or range, which `==`, `!=`, `<` or `>` turns into a comparison."""

    _target: ClassVar[rpc.CompareTarget]
    _field: ClassVar[str]

    def __init__(self, key: Text, range_end: Text | None = None) -> None:
        self.key = key
        self.range_end = range_end
        self.op: rpc.CompareResult | None = None
        self.value: Text | int = 0

    def __eq__(self, other: Text | int) -> Self:  # type: ignore[override]
        return self._compare(rpc.CompareResult.EQUAL, other)

    def __ne__(self, other: Text | int) -> Self:  # type: ignore[override]
        return self._compare(rpc.CompareResult.NOT_EQUAL, other)

    def __lt__(self, other: Text | int) -> Self:
        return self._compare(rpc.CompareResult.LESS, other)

    def __gt__(self, other: Text | int) -> Self:
        return self._compare(rpc.CompareResult.GREATER, other)

    def _compare(self, op: rpc.CompareResult, value: Text | int) -> Self:
        self.op, self.value = op, value
        return self

    def __repr__(self) -> str:
        operator = "?" if self.op is None else self.op.name
        return f"<{type(self).__name__} of {self.key!r} {operator} {self.value!r}>"

    def build_message(self) -> rpc.Compare:
        if self.op is None:
            raise ValueError(f"{self!r} is not compared with anything; use ==, !=, < or >")
        end = to_bytes(self.range_end or b"")
        message = rpc.Compare(self.op, self._target, to_bytes(self.key), range_end=end)
        is_text = self._target == rpc.CompareTarget.VALUE
        operand = to_bytes(self.value) if is_text else int(self.value)  # type: ignore[arg-type]
        setattr(message, self._field, operand)
        return message


class Value(BaseCompare):
    _target, _field = rpc.CompareTarget.VALUE, "value"


class Version(BaseCompare):
    _target, _field = rpc.CompareTarget.VERSION, "version"


class Create(BaseCompare):
    _target, _field = rpc.CompareTarget.CREATE, "create_revision"


class Mod(BaseCompare):
    _target, _field = rpc.CompareTarget.MOD, "mod_revision"


@dataclass(eq=False)
class Put:
    key: Text
    value: Text
    lease: AnyLease = None
    prev_kv: bool = False

    def build_message(self) -> rpc.PutRequest:
        key, value = to_bytes(self.key), to_bytes(self.value)
        return rpc.PutRequest(key, value, lease_to_id(self.lease), bool(self.prev_kv))


@dataclass(eq=False)
class Get:
    key: Text
    range_end: Text | None = None

    def build_message(self) -> rpc.RangeRequest:
        return rpc.RangeRequest(to_bytes(self.key), to_bytes(self.range_end or b""))


@dataclass(eq=False)
class Delete:
    key: Text
    range_end: Text | None = None
    prev_kv: bool = False

    def build_message(self) -> rpc.DeleteRangeRequest:
        key, end = to_bytes(self.key), to_bytes(self.range_end or b"")
        return rpc.DeleteRangeRequest(key, end, bool(self.prev_kv))


@dataclass(eq=False)
class Txn:
    compare: Iterable[BaseCompare]
    success: Iterable[Operation] | None = None
    failure: Iterable[Operation] | None = None

    def build_message(self) -> rpc.TxnRequest:
        return rpc.TxnRequest(
            [comparison.build_message() for comparison in self.compare],
            [*map(_request_of, self.success or ())],
            [*map(_request_of, self.failure or ())],
        )


Operation: TypeAlias = Put | Get | Delete | Txn


def _request_of(operation: Operation) -> rpc.RequestOp:
    match operation:
        case Put():
            return rpc.RequestOp(request_put=operation.build_message())
        case Get():
            return rpc.RequestOp(request_range=operation.build_message())
        case Delete():
            return rpc.RequestOp(request_delete_range=operation.build_message())
        case Txn():
            return rpc.RequestOp(request_txn=operation.build_message())
    raise TypeError(f"expected the put, get, delete or txn of `transactions`, not {operation!r}")


class Transactions:
    """Builds the parts of a transaction, as in `client.transactions.version("k") > 0`."""

    value = Value
    version = Version
    create = Create
    mod = Mod
    put = Put
    get = Get
    delete = Delete
    txn = Txn
