"""Computes a digest that ignores order, but reflects which key or record each value belongs to.

Each item of a collection is hashed before the items are summed, which keeps its values together.
A whole chunk cannot always be hashed this way, because it can be either of two things:

- A batch is a slice of a large set, which each server may divide differently. Chunks are summed
  without hashing, so that the total does not depend on the division.
- A record, such as {"name": "ann", "balance": 1}, has values that belong together. If several small
  chunks have the same shape (keys and item types), each is also hashed as a whole.

This is a heuristic: "12" and "21" could be the same set joined in two orders, and `[1, ["a"]]`
could be a worker with its jobs or the first batch of a set. A difference is therefore reported, but
never stops a server. The digest is stored in the log, so the algorithm must not change.
"""

import re
from typing import Final

from raft.server.divergence.state_formats import Node, contents, hash_value, is_worth_caching

_PRIME: Final = 2**61 - 1
# A chunk or line with more items or keys than this is treated as a batch rather than a record.
_MAX_ITEMS: Final = 8
_MAX_KEYS: Final = 100
# The maximum number of keys that a batch can be nested under, as in {"users": {"admins": batch}}.
_BATCH_DEPTH: Final = 3
_COLLECTIONS: Final = (dict, list, tuple, Node)
# Patterns for splitting data in an unknown format. A newline or closing bracket ends a record, and
# fields look like `a`, `a=1` or `'a': 1`.
_RECORD_END: Final = re.compile(rb"[\n)\]}]")
_FIELD: Final = re.compile(rb"[^\s,;|(\[{]+(?:(?<=:) [^\s,;|(\[{]+)?")


class RecordDigester:
    """Computes the `content` digest of one state from its chunks, which may arrive in any order."""

    def __init__(self) -> None:
        self._content = 0
        # For each shape, the number of chunks that have it, and the sum of their record digests.
        self._shapes: dict[int, tuple[int, int]] = {}
        # Digests cached by `id` and depth, because a pickle can share a value many times.
        self._known: dict[tuple[int, int], int] = {}

    def add(self, chunk: object) -> None:
        """Add a decoded chunk. Raises RecursionError if it is too deeply nested."""
        self._known.clear()
        content = self._digest(chunk)
        items, pairs = contents(chunk)
        if len(items) <= _MAX_ITEMS and len(pairs) <= _MAX_KEYS:
            # The label identifies a chunk by its scalars, such as "users" in ["users", batch].
            scalars = [item for item in items if not isinstance(item, _COLLECTIONS)]
            scalars += [(key, item) for key, item in pairs if not isinstance(item, _COLLECTIONS)]
            label = _mix(self._digest(scalars))
            nested = [item for item in items if isinstance(item, _COLLECTIONS)]
            if scalars and len(nested) == 1 and not pairs:
                # Hash ["users", batch] like {"users": batch}, so that the batches' digests add up
                # to the digest of the whole set.
                content = label * self._digest(nested[0], depth=1)

            types = [type(item).__name__ for item in items]
            keys = self._digest([key for key, _ in pairs])
            # Keys or mixed types suggest a record, since a set has no keys and usually one type.
            is_record = bool(pairs) or len(set(types)) > 1
            # Two items, such as ["ann", "bob"], may be a key and its value rather than a batch.
            if scalars and (is_record or len(items) == 2):
                shape = hash_value(sorted(types)) + keys
                count, total = self._shapes.get(shape, (0, 0))
                self._shapes[shape] = count + 1, (total + label * content) % _PRIME
        self._content += content

    def add_undecoded(self, chunk: bytes) -> None:
        """Add a chunk in an unknown format, as lines of fields."""
        for record in _RECORD_END.split(chunk):
            fields = _FIELD.findall(record)
            total = sum(map(hash_value, fields))
            self._content += _mix(total) if 1 < len(fields) <= _MAX_ITEMS else total

    def finish(self) -> int:
        records = sum(total for count, total in self._shapes.values() if count > 1)
        return (self._content + records) % _PRIME

    def _digest(self, value: object, depth: int = 0) -> int:
        """Return a value's digest.

        `depth` is the number of keys above the value, or _BATCH_DEPTH if it cannot be a batch.
        """
        if (digest := self._known.get((id(value), depth))) is not None:
            return digest
        if isinstance(value, _COLLECTIONS):
            items, pairs = contents(value)
            digest = 0 if items or pairs else 1
            item_depth = min(depth + 1, _BATCH_DEPTH)
            for key, item in pairs:
                # Multiply rather than hash, so that an item split across chunks gives the same sum.
                factor = _mix(self._digest(key, _BATCH_DEPTH) + depth)
                pair = factor * self._digest(item, item_depth)
                digest += pair if depth < _BATCH_DEPTH else _mix(pair)
            for item in items:
                digest += _mix(self._digest(item, _BATCH_DEPTH))
            digest %= _PRIME
        else:
            digest = hash_value(value)
        if is_worth_caching(value):
            self._known[id(value), depth] = digest
        return digest


def _mix(digest: int) -> int:
    """Scramble a digest, so that sums of the results still reflect how values were grouped."""
    mixed = (digest + 1) * 0x9E3779B97F4A7C15 % _PRIME
    return (mixed ^ mixed >> 29) ** 3 % _PRIME
