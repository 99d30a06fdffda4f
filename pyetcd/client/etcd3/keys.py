"""The methods of `Etcd3Client` that read and write keys."""

import operator
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, Literal, TypeAlias, TypedDict, Unpack, overload

from pyetcd.client.etcd3 import etcdrpc
from pyetcd.client.etcd3.connection import Connection
from pyetcd.client.etcd3.transactions import (
    BaseCompare,
    Create,
    Delete,
    Operation,
    Put,
    Transactions,
    Txn,
    Value,
)
from pyetcd.client.etcd3.utils import AnyLease, Text, increment_last_byte, to_bytes
from pyetcd.client.v3.kv import fill_if_empty
from pyetcd.protocol.messages import rpc

SortOrder: TypeAlias = Literal["ascend", "descend"] | None
SortTarget: TypeAlias = Literal["key", "version", "create", "mod", "value"] | None

_ORDERS: Final = {"ascend": rpc.SortOrder.ASCEND, "descend": rpc.SortOrder.DESCEND}
_TARGETS: Final = {target.name.lower(): target for target in rpc.SortTarget}


class ReadOptions(TypedDict, total=False):
    keys_only: bool
    serializable: bool
    count_only: bool
    limit: int | None
    revision: int | None
    min_mod_revision: int | None
    max_mod_revision: int | None
    min_create_revision: int | None
    max_create_revision: int | None


class RangeOptions(ReadOptions, total=False):
    sort_order: SortOrder
    sort_target: SortTarget


class KVMetadata:
    """A key with its revisions and lease, and the header of the response that contained it."""

    def __init__(self, keyvalue: etcdrpc.KeyValue, header: etcdrpc.ResponseHeader) -> None:
        self.key = keyvalue.key
        self.create_revision = keyvalue.create_revision
        self.mod_revision = keyvalue.mod_revision
        self.version = keyvalue.version
        self.lease_id = keyvalue.lease
        self.response_header = header


Item: TypeAlias = tuple[bytes, KVMetadata]


class KeyMethods(Connection):
    transactions = Transactions()

    def get(
        self, key: Text, *, serializable: bool = False, **options: Any
    ) -> Item | tuple[None, None]:
        """Return a key's value and metadata, or `(None, None)`. `serializable` may be stale."""
        return next(_items(self.get_response(key, serializable, **options)), (None, None))

    def get_response(
        self, key: Text, serializable: bool = False, **options: Any
    ) -> etcdrpc.RangeResponse:
        """Like `get`, but return the whole response."""
        return self.get_range_response(key, b"", serializable=serializable, **options)

    def get_prefix(self, key_prefix: Text, **options: Unpack[RangeOptions]) -> Iterator[Item]:
        """Iterate over the values and metadata of the keys with a prefix."""
        return _items(self.get_prefix_response(key_prefix, **options))

    def get_prefix_response(
        self, key_prefix: Text, **options: Unpack[RangeOptions]
    ) -> etcdrpc.RangeResponse:
        """Like `get_prefix`, but return the whole response."""
        if "range_end" in options:
            raise TypeError("Don't use range_end with a prefix; call get_range instead")
        end = increment_last_byte(to_bytes(key_prefix))
        return self.get_range_response(key_prefix, end, **options)

    def get_range(
        self, range_start: Text, range_end: Text, **options: Unpack[RangeOptions]
    ) -> Iterator[Item]:
        """Iterate over the keys from `range_start` up to but excluding `range_end`."""
        yield from _items(self.get_range_response(range_start, range_end, **options))

    def get_range_response(
        self,
        range_start: Text,
        range_end: Text,
        sort_order: SortOrder = None,
        sort_target: SortTarget = "key",
        **options: Unpack[ReadOptions],
    ) -> etcdrpc.RangeResponse:
        """Like `get_range`, but return the whole response."""
        request = rpc.RangeRequest(
            to_bytes(range_start),
            to_bytes(range_end or b""),
            sort_order=_choice("sort order", sort_order, _ORDERS),
            sort_target=_choice("sort target", sort_target, _TARGETS),
        )
        _set_options(request, options)
        return etcdrpc.RangeResponse(self._call(request, rpc.RangeResponse))

    def get_all(self, **options: Unpack[RangeOptions]) -> Iterator[Item]:
        """Iterate over the values and metadata of all keys."""
        return self.get_range(b"\0", b"\0", **options)

    def get_all_response(
        self, sort_order: SortOrder = None, sort_target: SortTarget = "key", keys_only: bool = False
    ) -> etcdrpc.RangeResponse:
        """Like `get_all`, but return the whole response."""
        return self.get_range_response(b"\0", b"\0", sort_order, sort_target, keys_only=keys_only)

    def put(
        self, key: Text, value: Text, lease: AnyLease = None, prev_kv: bool = False
    ) -> etcdrpc.PutResponse:
        """Set a key. With `prev_kv`, the response has the key's previous state."""
        request = Put(key, value, lease, prev_kv).build_message()
        return etcdrpc.PutResponse(self._call(request, rpc.PutResponse))

    def put_if_not_exists(self, key: Text, value: Text, lease: AnyLease = None) -> bool:
        """Set a key unless it exists, and return whether it was set."""
        return self.transaction([Create(key) == 0], [Put(key, value, lease)])[0]

    def replace(self, key: Text, initial_value: Text, new_value: Text) -> bool:
        """Set a key if it has `initial_value`, and return whether it was set."""
        return self.transaction([Value(key) == initial_value], [Put(key, new_value)])[0]

    @overload
    def delete(
        self, key: Text, prev_kv: bool = False, return_response: Literal[False] = False
    ) -> bool: ...
    @overload
    def delete(
        self, key: Text, prev_kv: bool = False, *, return_response: Literal[True]
    ) -> etcdrpc.DeleteRangeResponse: ...
    @overload
    def delete(
        self, key: Text, prev_kv: bool = False, return_response: bool = False
    ) -> bool | etcdrpc.DeleteRangeResponse: ...
    def delete(
        self, key: Text, prev_kv: bool = False, return_response: bool = False
    ) -> bool | etcdrpc.DeleteRangeResponse:
        """Delete a key, and return whether it existed, or else the whole response."""
        response = self._delete(Delete(key, None, prev_kv))
        return response if return_response else response.deleted > 0

    def delete_prefix(self, prefix: Text) -> etcdrpc.DeleteRangeResponse:
        """Delete the keys with a prefix."""
        return self._delete(Delete(prefix, increment_last_byte(to_bytes(prefix))))

    def _delete(self, delete: Delete) -> etcdrpc.DeleteRangeResponse:
        response = self._call(delete.build_message(), rpc.DeleteRangeResponse)
        return etcdrpc.DeleteRangeResponse(response)

    def transaction(
        self,
        compare: Iterable[BaseCompare],
        success: Iterable[Operation] | None = None,
        failure: Iterable[Operation] | None = None,
    ) -> tuple[bool, list[Any]]:
        """Atomically execute `success` if all comparisons are true, and `failure` if not.

        Returns whether they were true, and a result for each executed operation: a list of values
        and metadata for a `get`, and a `ResponseOp` for any other.
        """
        request = Txn(compare, success, failure).build_message()
        is_empty = fill_if_empty(request)
        response = etcdrpc.TxnResponse(self._call(request, rpc.TxnResponse))
        return response.succeeded, [
            [(kv.value, KVMetadata(kv, response.header)) for kv in result.response_range.kvs]
            if result.HasField("response_range")
            else result
            for result in ([] if is_empty else response.responses)
        ]


def _items(response: etcdrpc.RangeResponse) -> Iterator[Item]:
    return ((kv.value, KVMetadata(kv, response.header)) for kv in response.kvs)


def _set_options(request: rpc.RangeRequest, options: Mapping[str, Any]) -> None:
    for name, value in options.items():
        if (kind := ReadOptions.__annotations__.get(name)) is None:
            raise TypeError(f"unexpected keyword argument {name!r}")
        setattr(request, name, bool(value) if kind is bool else operator.index(value or 0))


def _choice(name: str, value: str | None, choices: Mapping[str, int]) -> int:
    if value is None:
        return 0
    if value not in choices:
        raise ValueError(f"unknown {name} {value!r}; use {', '.join(choices)}")
    return choices[value]
