"""Converts between the client's types and the messages of the v3 API, without I/O.

Keys are returned as `str`; bytes that are not UTF-8 become surrogates (surrogateescape).
"""

import dataclasses
from collections.abc import Iterable
from dataclasses import KW_ONLY, dataclass, field
from typing import TYPE_CHECKING, Any, Final, Literal, Protocol, TypeAlias, TypedDict, get_args

from pyetcd.client.endpoints import warn
from pyetcd.client.errors import NotEtcd, Refused
from pyetcd.protocol.messages import kv as stored
from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.message import INT64

Key: TypeAlias = str | bytes
# The `key` and `range_end` of a request
KeyRange: TypeAlias = tuple[bytes, bytes]
# The key attributes that a transaction can compare, and those that a read can sort by
Target: TypeAlias = Literal["value", "version", "create_revision", "mod_revision", "lease"]
SortBy: TypeAlias = Literal["key", "value", "version", "create_revision", "mod_revision"]
_TARGETS: Final = {"create_revision": "CREATE", "mod_revision": "MOD"}
_OPERATORS: Final = {"==": "EQUAL", "!=": "NOT_EQUAL", "<": "LESS", ">": "GREATER"}


@dataclass(frozen=True, slots=True)
class KeyValue:
    """A key and its value at one revision.

    Attributes:
        key: The key. Bytes that are not valid UTF-8 appear as surrogate escapes.
        value: The value, which is empty if only keys were requested.
        create_revision: The revision at which the key was created.
        mod_revision: The revision of its last modification.
        version: The number of writes since the key was created, starting at 1.
        lease: The ID of the lease that the key is attached to, or 0.
    """

    key: str
    value: bytes = b""
    create_revision: int = 0
    mod_revision: int = 0
    version: int = 0
    lease: int = 0


@dataclass(frozen=True, slots=True)
class Event:
    """A change to a key, as reported by a watch.

    Attributes:
        kv: The key after the change. For a deletion, only `key` and `mod_revision` are set.
        is_deletion: Whether the key was deleted or has expired.
        previous: The key before the change, if the watch was started with `with_previous`. None
            if the key is new or its previous revision has been compacted.
    """

    kv: KeyValue
    is_deletion: bool = False
    previous: KeyValue | None = None


class _Part:
    """A part of a transaction."""

    __slots__ = ()

    def _message(self) -> rpc.Compare | rpc.RequestOp:
        raise NotImplementedError

    def to_json(self) -> dict[str, Any]:
        """Return the form that this part has in the JSON gateway."""
        return self._message().to_dict()


@dataclass(frozen=True, slots=True, repr=False)
class _Keyed(_Part):
    """The base class for comparisons and operations that refer to a key."""

    key: Key

    def __repr__(self) -> str:
        """Show the fields, omitting keyword options that have their default value."""
        shown = (
            f"{declared.name}={getattr(self, declared.name)!r}"
            for declared in sorted(dataclasses.fields(self), key=lambda other: bool(other.kw_only))
            if not declared.kw_only or getattr(self, declared.name) != declared.default
        )
        return f"{type(self).__name__}({', '.join(shown)})"


@dataclass(frozen=True, slots=True, repr=False)
class _Ranged(_Keyed):
    """The base class for comparisons and operations that also accept a prefix or a range."""

    _: KW_ONLY
    prefix: bool = False
    end: Key | None = None

    def _key_range(self) -> KeyRange:
        if self.end is None:
            return range_of(self.key, self.prefix)
        if self.prefix:
            raise ValueError(f"{self!r} has both prefix and end; pass only one of them")
        return encoded(self.key) or b"\0", encoded(self.end)


@dataclass(frozen=True, slots=True, repr=False)
class Compare(_Ranged):
    """A condition of a transaction, such as `Compare("stock", "value", "==", "3")`.

    A missing key has version 0 and create revision 0, and every comparison of its value is false.

    With `prefix=True`, the condition must hold for every key that starts with `key`. With `end`, it
    must hold for every key from `key` up to but excluding `end`. A range with no keys is treated
    like a single missing key.
    """

    target: Target
    operator: Literal["==", "!=", "<", ">"]
    value: str | bytes | int

    def __post_init__(self) -> None:
        """Raise ValueError or TypeError for a condition that the server would misread."""
        _target("target", self.target, Target)
        if self.operator not in _OPERATORS:
            raise ValueError(f"unknown operator {self.operator!r}; use ==, !=, < or >")
        if isinstance(self.value, int) == (self.target == "value"):
            expected = "str or bytes" if self.target == "value" else "an int"
            raise TypeError(f"compare the {self.target} with {expected}, not {self.value!r}")

    def _message(self) -> rpc.Compare:
        target = rpc.CompareTarget[_target("target", self.target, Target)]
        message = rpc.Compare(rpc.CompareResult[_OPERATORS[self.operator]], target)
        message.key, message.range_end = self._key_range()
        value = self.value
        operand = int64(self.target, value) if isinstance(value, int) else encoded(value)
        setattr(message, self.target, operand)
        return message


class HasId(Protocol):
    """Any object with a lease ID."""

    @property
    def id(self) -> int: ...


# A lease object or a plain lease ID
AnyLease: TypeAlias = HasId | int


class RangeOptions(TypedDict, total=False):
    """Additional keyword arguments of `get_prefix`, `get_range` and `Get`.

    Attributes:
        serializable: Read one member's local state, which works without a quorum but may be stale.
        sort_by: The attribute to sort by, before `limit` is applied. The default is "key".
        descending: Reverse the order.
        min_mod_revision: Omit keys that were last modified before this revision.
        max_mod_revision: Omit keys that were last modified after this revision.
        min_create_revision: Omit keys that were created before this revision.
        max_create_revision: Omit keys that were created after this revision.
    """

    serializable: bool
    sort_by: SortBy
    descending: bool
    min_mod_revision: int
    max_mod_revision: int
    min_create_revision: int
    max_create_revision: int


_NUMBERS_OF_GET: Final = (
    *("limit", "revision", "min_mod_revision", "max_mod_revision"),
    *("min_create_revision", "max_create_revision"),
)


@dataclass(frozen=True, slots=True, repr=False)
class Get(_Ranged):
    """A transaction operation that reads a key; the result appears in `TxnResult.found`.

    With `prefix=True` or `end`, it reads a range instead, and the result appears in
    `TxnResult.listings`. The other options are those of `get_range` and `RangeOptions`.
    """

    _: KW_ONLY
    limit: int = 0
    keys_only: bool = False
    revision: int = 0
    serializable: bool = False
    sort_by: SortBy = "key"
    descending: bool = False
    min_mod_revision: int = 0
    max_mod_revision: int = 0
    min_create_revision: int = 0
    max_create_revision: int = 0

    def _message(self) -> rpc.RequestOp:
        return rpc.RequestOp(request_range=self._request())

    def _request(self) -> rpc.RangeRequest:
        request = rpc.RangeRequest(*self._key_range())
        request.keys_only, request.serializable = bool(self.keys_only), bool(self.serializable)
        for name in _NUMBERS_OF_GET:
            if (number := getattr(self, name)) != 0:
                setattr(request, name, counted(name, number))
        if self.descending or self.sort_by != "key":
            request.sort_target = rpc.SortTarget[_target("sort_by", self.sort_by, SortBy)]
            # Always specify the order; otherwise etcd would apply the limit before sorting.
            request.sort_order = rpc.SortOrder.DESCEND if self.descending else rpc.SortOrder.ASCEND
        return request


@dataclass(frozen=True, slots=True, repr=False)
class Put(_Keyed):
    """A transaction operation that sets a key, optionally attaching it to a lease.

    `with_previous` adds the key's previous state to `TxnResult.previous`.
    """

    value: str | bytes
    lease: AnyLease | None = None
    _: KW_ONLY
    with_previous: bool = False

    def _message(self) -> rpc.RequestOp:
        request = put_request(self.key, self.value, self.lease)
        request.prev_kv = bool(self.with_previous)
        return rpc.RequestOp(request_put=request)


@dataclass(frozen=True, slots=True, repr=False)
class Delete(_Ranged):
    """A transaction operation that deletes a key, or a range with `prefix=True` or `end`.

    `with_previous` adds the deleted keys to `TxnResult.previous`.
    """

    _: KW_ONLY
    with_previous: bool = False

    def _message(self) -> rpc.RequestOp:
        request = rpc.DeleteRangeRequest(*self._key_range(), bool(self.with_previous))
        return rpc.RequestOp(request_delete_range=request)


@dataclass(frozen=True, slots=True)
class Txn(_Part):
    """A transaction operation that nests another transaction; see `TxnResult.nested`.

    The nested comparisons see the store as it was before the outermost transaction began.
    """

    compare: Iterable[Compare]
    then: Iterable[Operation]
    otherwise: Iterable[Operation] = ()

    def __post_init__(self) -> None:
        """Raise TypeError for an item of the wrong kind, which the server would ignore."""
        for name in ("compare", "then", "otherwise"):
            kinds = (Compare,) if name == "compare" else get_args(Operation)
            items = getattr(self, name)
            if isinstance(items, kinds):
                raise TypeError(f"this part of a transaction must be a list; use [{items!r}]")
            items = tuple(items)  # Copy the items, since a generator can be read only once.
            for item in items:
                if not isinstance(item, kinds):
                    names = ", ".join(kind.__name__ for kind in kinds)
                    raise TypeError(f"this part of a transaction takes {names}, not {item!r}")
            object.__setattr__(self, name, items)

    def _message(self) -> rpc.RequestOp:
        return rpc.RequestOp(request_txn=self._request())

    def _request(self) -> rpc.TxnRequest:
        branches = ([part._message() for part in parts] for parts in (self.then, self.otherwise))
        return rpc.TxnRequest([condition._message() for condition in self.compare], *branches)


Operation: TypeAlias = Get | Put | Delete | Txn


@dataclass(frozen=True, slots=True)
class TxnResult:
    """The result of a transaction.

    Check `succeeded` explicitly. If a comparison failed, `bool(result)` returns False and issues a
    RuntimeWarning.

    Attributes:
        succeeded: Whether all comparisons were true.
        revision: The revision of the store after the transaction.
        found: For each executed `Get` of a single key, its `KeyValue`, or None if it is missing.
        listings: The result of each executed `Get` of a prefix or range.
        previous: The prior state of the keys that were replaced or deleted using `with_previous`.
        deleted: The number of keys that `Delete` operations deleted.
        nested: The result of each executed `Txn`. The other fields exclude nested operations.
    """

    succeeded: bool
    revision: int
    found: tuple[KeyValue | None, ...]
    # The remaining fields are excluded from repr and ==, for backward compatibility.
    _: KW_ONLY
    listings: tuple[Listing, ...] = field(default=(), repr=False, compare=False)
    previous: tuple[KeyValue, ...] = field(default=(), repr=False, compare=False)
    deleted: int = field(default=0, repr=False, compare=False)
    nested: tuple[TxnResult, ...] = field(default=(), repr=False, compare=False)

    def __bool__(self) -> bool:
        if not self.succeeded:
            warn(
                "the result of a transaction whose comparison failed is false; test"
                " `result.succeeded`, or `result is not None` if that is what you mean"
            )
        return self.succeeded


@dataclass(frozen=True, slots=True)
class Listing:
    """The result of a range read: a consistent view of several keys.

    Use `kvs` to iterate over the keys or to check for an empty result. If there are no keys,
    `bool(listing)` returns False and issues a RuntimeWarning.

    Attributes:
        revision: The revision that was read. A watch that starts at `revision + 1` misses nothing.
        kvs: The keys, in ascending order unless another order was requested.
        more: Whether more keys matched than `limit` allowed.
    """

    revision: int
    kvs: tuple[KeyValue, ...]
    _: KW_ONLY
    more: bool = field(default=False, repr=False, compare=False)

    def __bool__(self) -> bool:
        if not self.kvs:
            warn(
                "a listing without keys is false; test `listing.kvs`, or `listing is not None` if"
                " that is what you mean"
            )
        return bool(self.kvs)

    if not TYPE_CHECKING:  # Type checkers should still reject `for kv in listing`.

        def __getitem__(self, index):
            # Without `__iter__`, a `for` loop calls this method and gets the same error. Raising it
            # from `__iter__` instead would make a Listing look like an Iterable.
            raise TypeError("a Listing is not a sequence; its keys are in `.kvs`")


def encoded(text: str | bytes) -> bytes:
    """Return a key or a value as bytes. Raises TypeError unless it is str or bytes."""
    if isinstance(text, str):
        return text.encode(errors="surrogateescape")
    try:
        return text if type(text) is bytes else bytes(memoryview(text))
    except TypeError:
        raise TypeError(f"expected str or bytes, not {text!r}") from None


def decoded(key: bytes) -> str:
    return key.decode(errors="surrogateescape")


def counted(name: str, number: Any, least: int | None = None) -> int:
    """Return an argument as an integer. Raises ValueError if `number` is not a whole number.

    Floats such as 30.0 and numeric strings count as whole numbers. If `least` is given, numbers
    below it also raise ValueError; otherwise, negative numbers are treated as 0, as in etcd.
    """
    try:
        whole = int(number)
    except TypeError, ValueError, OverflowError:
        whole = None
    if whole is None or (not isinstance(number, str) and whole != number):
        raise ValueError(f"{name} must be a whole number, not {number!r}")
    if least is not None and whole < least:
        raise ValueError(f"{name} must be a whole number of at least {least}, not {number!r}")
    return int64(name, max(whole, 0))


def int64(name: str, number: int) -> int:
    """Return a number, or raise Refused if a message would carry a different one."""
    if isinstance(number, bool) or int(number) not in INT64:
        text = f"{name} must be an integer from {INT64[0]} to {INT64[-1]}"
        raise Refused(400, f"invalid request: {text}")
    return number


def prefix_end(prefix: bytes) -> bytes:
    """Return the `range_end` that selects all keys with the given prefix."""
    data = prefix.rstrip(b"\xff")
    # As a range end, a zero byte means that there is no upper bound.
    return data[:-1] + bytes([data[-1] + 1]) if data else b"\0"


def end_of(prefix: Key) -> str:
    return decoded(prefix_end(encoded(prefix)))


def range_of(key: Key, is_prefix: bool) -> KeyRange:
    """Return the range that selects one key, or all keys with a prefix."""
    first = encoded(key)
    # There is no empty key, so the range of all keys starts at a zero byte.
    return (first or b"\0", prefix_end(first)) if is_prefix else (first, b"")


def put_request(key: Key, value: str | bytes, lease: AnyLease | None) -> rpc.PutRequest:
    return rpc.PutRequest(encoded(key), encoded(value), 0 if lease is None else id_of(lease))


def id_of(lease: AnyLease) -> int:
    """Accept a lease or a lease ID, and return the ID. Raises TypeError for anything else."""
    lease_id = getattr(lease, "id", lease)
    if not isinstance(lease_id, int):
        raise TypeError(f"lease must be a Lease or its ID, not {lease!r}")
    return int64("lease", lease_id)


def _target(name: str, value: str, choices: object) -> str:
    """Return the API's name for a key attribute. Raises ValueError if `value` is not allowed."""
    if value not in get_args(choices):
        raise ValueError(f"unknown {name} {value!r}; use {', '.join(get_args(choices))}")
    return _TARGETS.get(value, value.upper())


def listing_from(response: rpc.RangeResponse, read: Get, kvs: Iterable[KeyValue]) -> Listing:
    revision = counted("revision", read.revision) or header_of(response).revision
    return Listing(revision, tuple(kvs), more=response.more)


def txn_result(response: rpc.TxnResponse, txn: Txn, revision: int) -> TxnResult:
    """Convert a transaction's response. `revision` is passed in because nested ones lack it."""
    operations = [*(txn.then if response.succeeded else txn.otherwise)]
    if len(response.responses) != len(operations):
        raise NotEtcd
    found: list[KeyValue | None] = []
    listings: list[Listing] = []
    previous: list[KeyValue] = []
    nested: list[TxnResult] = []
    deleted = 0
    for operation, result in zip(operations, response.responses, strict=True):
        if isinstance(operation, Get) and (read := result.response_range):
            if operation.prefix or operation.end is not None:
                listings.append(listing_from(read, operation, map(kv_from, read.kvs)))
            else:
                found.append(kv_from(read.kvs[0]) if read.kvs else None)
        elif isinstance(operation, Put) and (put := result.response_put):
            previous += [kv_from(put.prev_kv)] if put.prev_kv else []
        elif isinstance(operation, Delete) and (deletion := result.response_delete_range):
            previous += map(kv_from, deletion.prev_kvs)
            deleted += deletion.deleted
        elif isinstance(operation, Txn) and result.response_txn:
            nested.append(txn_result(result.response_txn, operation, revision))
        else:
            raise NotEtcd
    return TxnResult(
        response.succeeded,
        revision,
        tuple(found),
        listings=tuple(listings),
        previous=tuple(previous),
        deleted=deleted,
        nested=tuple(nested),
    )


class _Response(Protocol):
    header: rpc.ResponseHeader | None


def header_of(response: _Response) -> rpc.ResponseHeader:
    """Return a response's header. Raises NotEtcd for another server's response, which has none."""
    if response.header is None:
        raise NotEtcd
    return response.header


def event_from(event: stored.Event) -> Event:
    previous = kv_from(event.prev_kv) if event.prev_kv else None
    return Event(kv_from(event.kv), event.type == stored.EventType.DELETE, previous)


def kv_from(kv: stored.KeyValue | None) -> KeyValue:
    if kv is None:
        raise NotEtcd
    key = kv.key.decode(errors="surrogateescape")
    return KeyValue(key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease)
