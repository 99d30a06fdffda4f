"""A key or directory in the store, and its JSON encoding.

Nodes are immutable, and an update replaces the node. Snapshots, listings and events can therefore
keep references to nodes and render them later.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from mypy_extensions import mypyc_attr

from pyetcd.protocol.v2_errors import SMALL_CHARACTERS, escape, escape_in_pieces
from pyetcd.server.memory.sizes import overcount, text_size
from pyetcd.v2.store.go_json import time_text, ttl_seconds

# The memory overhead of a node in bytes, excluding its path and value
NODE_BYTES: Final = 200


class Expiration(NamedTuple):
    time: int  # cluster time in nanoseconds
    # The expiration shown to clients, in Unix nanoseconds: the wall-clock time on the member that
    # received the request, plus the TTL. It does not affect when the key expires.
    shown: int


@mypyc_attr(acyclic=True)
@dataclass(slots=True, init=False)
class KeyNode:
    """A node of the tree. Its children are stored in `Tree`, not in the node.

    Invariants:
      1. `created_index <= modified_index`; both are 0 for the root only.
    """

    path: str
    # The key's value, or None for a directory
    value: str | None
    created_index: int
    modified_index: int
    # When the node expires, or None if it has no TTL
    expiration: Expiration | None
    # Whether the path and the value are known to need no escaping
    _has_plain_path: bool = field(compare=False, repr=False)
    _has_plain_value: bool = field(compare=False, repr=False)

    # Written by hand, because mypyc does not compile the `__init__` that `dataclass` generates.
    def __init__(
        self,
        path: str,
        value: str | None,
        created_index: int,
        modified_index: int,
        expiration: Expiration | None,
    ) -> None:
        self.path = path
        self.value = value
        self.created_index = created_index
        self.modified_index = modified_index
        self.expiration = expiration
        self._has_plain_path = False
        self._has_plain_value = False

    @property
    def size(self) -> int:
        """The approximate number of bytes that the node needs in memory."""
        path, value = self.path, self.value or ""
        if path.isascii() and value.isascii():  # the usual case, without further calls
            return NODE_BYTES + len(path) + len(value)
        return NODE_BYTES + text_size(path) + text_size(value)

    @property
    def overcounted_size(self) -> int:
        path, value = self.path, self.value or ""
        return 0 if path.isascii() and value.isascii() else overcount(path) + overcount(value)

    def read_time(self, now: int) -> int:
        """Return the time as of which a read shows this node, so that its TTL is never negative.

        On a member that is cut off, `now` is an upper bound that keeps rising, although the node
        may have been refreshed, or cluster time may stand still.
        """
        return now if self.expiration is None else min(now, self.expiration.time)

    def escaped_path(self) -> str:
        path = self.path
        if self._has_plain_path:
            return path
        escaped = escape(path)
        self._has_plain_path = escaped is path
        return escaped

    def escaped_value(self) -> str:
        """Return the value, escaped for JSON. The node must not be a directory."""
        value = self.value
        assert value is not None, f"{self.path} is a directory"
        if self._has_plain_value:
            return value
        escaped = escape(value)
        self._has_plain_value = escaped is value
        return escaped

    def text(self, now: int) -> str:
        """Return the JSON object, without children."""
        value = self.value
        if value is not None and self.expiration is None:
            return (
                f'{{"key":"{self.escaped_path()}","value":"{self.escaped_value()}",'
                f'"modifiedIndex":{self.modified_index},"createdIndex":{self.created_index}}}'
            )
        return self.opening_text(now) + self.closing_text()

    def texts(self, now: int) -> Iterator[str]:
        """Like `text`, but yield the JSON in pieces."""
        value = self.value
        if value is None or len(value) <= SMALL_CHARACTERS:
            yield self.text(now)
            return
        yield f'{{"key":"{self.escaped_path()}","value":"'
        yield from escape_in_pieces(value)
        yield f'"{lifetime_text(self.expiration, now)}{self.closing_text()}'

    def opening_text(self, now: int) -> str:
        """Return the part of the JSON object that precedes a directory's `nodes` field."""
        kind = '"dir":true' if self.value is None else f'"value":"{self.escaped_value()}"'
        # In etcd, the root has no key and no indexes.
        key = "" if self.path == "/" else f'"key":"{self.escaped_path()}",'
        return f"{{{key}{kind}{lifetime_text(self.expiration, now)}"

    def closing_text(self) -> str:
        """Return the part of the JSON object that follows a directory's `nodes` field."""
        if self.path == "/":
            return "}"
        return f',"modifiedIndex":{self.modified_index},"createdIndex":{self.created_index}}}'


def lifetime_text(expiration: Expiration | None, now: int) -> str:
    """Return the `expiration` and `ttl` fields. As in etcd, a TTL of 0 is omitted."""
    if expiration is None:
        return ""
    text = f',"expiration":"{time_text(expiration.shown)}"'
    ttl = ttl_seconds(expiration.time, now)
    return f'{text},"ttl":{ttl}' if ttl != 0 else text


def parent_path(path: str) -> str:
    return path[: path.rindex("/")] or "/"
