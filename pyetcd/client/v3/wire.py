"""Builds the requests of the v3 API and parses its answers, without I/O.

The JSON gateway sends bytes as base64 and large integers as strings. It omits fields that are 0,
false or empty. Keys are `str`; bytes that are not UTF-8 become surrogates (surrogateescape).
"""

import binascii
from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, Literal, Protocol, TypeAlias, get_args

from pyetcd.client.endpoints import warn
from pyetcd.client.errors import NotEtcd

# A message as `json` returns it
Json: TypeAlias = dict[str, Any]
# What a transaction can compare, and the name of that in the API
Target: TypeAlias = Literal["value", "version", "create_revision", "mod_revision", "lease"]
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
            if the key is new or that revision has been compacted.
    """

    kv: KeyValue
    is_deletion: bool = False
    previous: KeyValue | None = None


@dataclass(frozen=True, slots=True)
class Compare:
    """A condition of a transaction, such as `Compare("stock", "value", "==", "3")`.

    A missing key has version 0 and create revision 0, and every comparison of its value is false.
    """

    key: str
    target: Target
    operator: Literal["==", "!=", "<", ">"]
    value: str | bytes | int

    def __post_init__(self) -> None:
        """Raise ValueError or TypeError for a condition that the server would misread."""
        if self.target not in get_args(Target):
            raise ValueError(f"unknown target {self.target!r}; use {', '.join(get_args(Target))}")
        if self.operator not in _OPERATORS:
            raise ValueError(f"unknown operator {self.operator!r}; use ==, !=, < or >")
        if isinstance(self.value, int) == (self.target == "value"):
            expected = "str or bytes" if self.target == "value" else "an int"
            raise TypeError(f"compare the {self.target} with {expected}, not {self.value!r}")

    def to_json(self) -> Json:
        value = str(self.value) if isinstance(self.value, int) else encoded(self.value)
        return {
            "key": encoded(self.key),
            "target": _TARGETS.get(self.target, self.target.upper()),
            "result": _OPERATORS[self.operator],
            self.target: value,
        }


class HasId(Protocol):
    """A lease, as requests need it."""

    id: int


# A lease, or the ID of one that another program has granted
AnyLease: TypeAlias = HasId | int


@dataclass(frozen=True, slots=True)
class Get:
    """A transaction operation that reads a key; the result appears in `TxnResult.found`."""

    key: str

    def to_json(self) -> Json:
        return {"request_range": {"key": encoded(self.key)}}


@dataclass(frozen=True, slots=True)
class Put:
    """A transaction operation that sets a key, optionally attaching it to a lease."""

    key: str
    value: str | bytes
    lease: AnyLease | None = None

    def to_json(self) -> Json:
        return {"request_put": put_request(self.key, self.value, self.lease)}


@dataclass(frozen=True, slots=True)
class Delete:
    """A transaction operation that deletes a key."""

    key: str

    def to_json(self) -> Json:
        return {"request_delete_range": {"key": encoded(self.key)}}


Operation: TypeAlias = Get | Put | Delete


@dataclass(frozen=True, slots=True)
class TxnResult:
    """The result of a transaction.

    Check `succeeded` explicitly. Used as a boolean, a failed result is false and issues a
    RuntimeWarning.

    Attributes:
        succeeded: Whether all comparisons were true.
        revision: The revision of the store after the transaction.
        found: For each `Get` that was executed, the key, or None if it does not exist.
    """

    succeeded: bool
    revision: int
    found: tuple[KeyValue | None, ...]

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

    Iterate over and test `kvs`. Used as a boolean, an empty listing is false and issues a
    RuntimeWarning.

    Attributes:
        revision: The revision that was read. A watch from the next one misses no change.
        kvs: The keys, in ascending order.
    """

    revision: int
    kvs: tuple[KeyValue, ...]

    def __bool__(self) -> bool:
        if not self.kvs:
            warn(
                "a listing without keys is false; test `listing.kvs`, or `listing is not None` if"
                " that is what you mean"
            )
        return bool(self.kvs)

    if not TYPE_CHECKING:  # Type checkers should still reject `for kv in listing`.

        def __getitem__(self, index):
            # `for` ends up here too. With __iter__, a listing would count as an Iterable.
            raise TypeError("a Listing is not a sequence; its keys are in `.kvs`")


def encoded(text: str | bytes) -> str:
    """Return a key or a value in base64."""
    data = text.encode(errors="surrogateescape") if isinstance(text, str) else text
    try:
        return binascii.b2a_base64(data, newline=False).decode()
    except TypeError:
        raise TypeError(f"expected str or bytes, not {text!r}") from None


def counted(name: str, number: Any, least: int | None = None) -> str:
    """Return an integer as the API expects it. Raises ValueError for other values.

    Numbers below `least` are rejected. Without it, a negative number means the same as 0, as it
    does in etcd. Programs also pass results such as 60 / 2, and strings from their settings.
    """
    try:
        whole = int(number)
    except (TypeError, ValueError, OverflowError):
        whole = None
    if whole is None or (not isinstance(number, str) and whole != number):
        raise ValueError(f"{name} must be a whole number, not {number!r}")
    if least is not None and whole < least:
        raise ValueError(f"{name} must be a whole number of at least {least}, not {number!r}")
    return str(max(whole, 0))


def prefix_end(prefix: bytes) -> bytes:
    """Return the end of the range of all keys that start with a prefix."""
    data = prefix.rstrip(b"\xff")
    # A zero byte stands for the end of all keys.
    return data[:-1] + bytes([data[-1] + 1]) if data else b"\0"


def range_request(prefix: str) -> Json:
    """Return the fields that select all keys with a prefix."""
    end = prefix_end(binascii.a2b_base64(encoded(prefix)))
    return {"key": first_key(prefix), "range_end": encoded(end)}


def first_key(text: str) -> str:
    """Return the start of a range in base64. An empty text stands for the first possible key."""
    # There is no empty key, so the range of all keys starts at a zero byte.
    return encoded(text) or encoded(b"\0")


def put_request(key: str, value: str | bytes, lease: AnyLease | None) -> Json:
    fields = {"key": encoded(key), "value": encoded(value)}
    if lease is None:
        return fields
    lease_id = getattr(lease, "id", lease)
    if not isinstance(lease_id, int):
        raise TypeError(f"lease must be a Lease or its ID, not {lease!r}")
    return {**fields, "lease": str(lease_id)}


def candidates_request(name: str, **options: str) -> Json:
    """Return the request for the oldest key of a lock or election."""
    return {**range_request(f"{name}/"), "limit": "1", "sort_target": "CREATE", **options}


def txn_request(
    compare: Iterable[Compare], then: Iterable[Operation], otherwise: Iterable[Operation]
) -> Json:
    return {
        "compare": _messages(compare, Compare),
        "success": _messages(then, Get, Put, Delete),
        "failure": _messages(otherwise, Get, Put, Delete),
    }


def _messages(items: Iterable[Any], *kinds: type) -> list[Json]:
    """Raise TypeError for an item of another kind, which the server would take for an empty one."""
    if isinstance(items, kinds):
        raise TypeError(f"this part of a transaction must be a list; use [{items!r}]")
    items = [*items]  # A generator can be read only once.
    for item in items:
        if not isinstance(item, kinds):
            names = ", ".join(kind.__name__ for kind in kinds)
            raise TypeError(f"this part of a transaction takes {names}, not {item!r}")
    return [item.to_json() for item in items]


def txn_result(answer: Json) -> TxnResult:
    responses = messages_of(answer, "responses")
    ranges = [item["response_range"] for item in responses if "response_range" in item]
    found = tuple(next(iter(kvs_from(it)), None) for it in ranges)
    return TxnResult(answer.get("succeeded") is True, revision_of(answer), found)


def revision_of(answer: Json) -> int:
    """Return the revision of the store at the time of an answer."""
    header = answer.get("header")
    if not isinstance(header, dict):
        raise NotEtcd
    return integer_of(header, "revision")


def event_from(fields: Json) -> Event:
    previous = kv_from(fields["prev_kv"]) if "prev_kv" in fields else None
    return Event(kv_from(fields.get("kv")), fields.get("type") == "DELETE", previous)


def kvs_from(answer: Json) -> tuple[KeyValue, ...]:
    """Return the keys in the answer to a read."""
    return tuple(kv_from(fields) for fields in messages_of(answer, "kvs"))


def kv_from(fields: object) -> KeyValue:
    if not isinstance(fields, dict):
        raise NotEtcd
    get = fields.get
    try:  # Without a call for each field, because there can be thousands of keys.
        return KeyValue(
            binascii.a2b_base64(get("key", "")).decode(errors="surrogateescape"),
            binascii.a2b_base64(get("value", "")),
            int(get("create_revision", 0)),
            int(get("mod_revision", 0)),
            int(get("version", 0)),
            int(get("lease", 0)),
        )
    except (TypeError, ValueError):
        raise NotEtcd from None


def messages_of(fields: Json, name: str) -> list[Json]:
    """Return a list of messages, which is empty if the field is missing."""
    value = fields.get(name, [])
    if not isinstance(value, list) or not all(isinstance(item, dict) for item in value):
        raise NotEtcd
    return value


def texts_of(fields: Json, name: str) -> tuple[str, ...]:
    """Return strings; none if the field is missing."""
    value = fields.get(name, [])
    if not isinstance(value, list) or not all(isinstance(item, str) for item in value):
        raise NotEtcd
    return tuple(value)


def integer_of(fields: Json, name: str) -> int:
    """Return an integer, which is 0 if the field is missing."""
    try:
        return int(fields.get(name, 0))
    except (TypeError, ValueError):
        raise NotEtcd from None


def bytes_of(fields: Json, name: str) -> bytes:
    try:
        return binascii.a2b_base64(fields.get(name, ""))
    except (TypeError, ValueError):
        raise NotEtcd from None
