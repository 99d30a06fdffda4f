"""Computes digests that ignore order, but reflect which key or record each value belongs to.

Each item of a collection is hashed before the items are summed, which keeps its values together.
A whole chunk cannot always be hashed this way, because it can be either of two things:

- A batch is a slice of a large set, which each server may divide differently. Chunks are summed
  without hashing, so that the total does not depend on the division.
- A record, such as {"name": "ann", "balance": 1}, has values that belong together. If several small
  chunks have the same shape (keys and item types), each is also hashed as a whole.

Some differences may be harmless: "12" and "21" could be the same set joined in two orders, and
`[1, ["a"]]` could be a worker with its jobs or the first batch of a set. Such differences change
the `content` digest, so they are reported. They also change the `ambiguous` digest, which marks
them as possibly harmless and keeps the server from stopping.
"""

import re
from typing import Final

from raft.runtime.state_formats import Node, contents, hash_value, is_worth_caching

_PRIME: Final = 2**61 - 1
# A chunk or line with more items or keys than this is treated as a batch rather than a record.
_MAX_ITEMS: Final = 8
_MAX_KEYS: Final = 100
# The maximum number of keys that a batch can be nested under, as in {"users": {"admins": batch}}.
_BATCH_DEPTH: Final = 3
_COLLECTIONS: Final = (dict, list, tuple, Node)
_STRINGS: Final = (str, bytes, bytearray)
# Patterns for splitting data in an unknown format. A newline or closing bracket ends a record, and
# fields look like `a`, `a=1` or `'a': 1`.
_RECORD_END: Final = re.compile(rb"[\n)\]}]")
_FIELD: Final = re.compile(rb"[^\s,;|(\[{]+(?:(?<=:) [^\s,;|(\[{]+)?")


class RecordDigester:
    """Computes the record digests of one state from its chunks, which may arrive in any order."""

    def __init__(self) -> None:
        self._content = self._ambiguous = self._chunks = 0
        # A digest that changes when values move between chunks that may be batches.
        self._division = 0
        # For each shape, the number of chunks that have it, and the sum of their record digests.
        self._shapes: dict[int, tuple[int, int]] = {}
        # Digests cached by `id` and depth, because a pickle can share a value many times.
        self._known: dict[tuple[int, int], tuple[int, int, int]] = {}

    def add(self, chunk: object) -> None:
        """Add a decoded chunk. Raises RecursionError if it is too deeply nested."""
        self._known.clear()
        content, strings, numbers = self._digest(chunk, 0)
        division = strings + numbers
        items, pairs = contents(chunk)
        if len(items) <= _MAX_ITEMS and len(pairs) <= _MAX_KEYS:
            # The label identifies a chunk by its scalars, such as "users" in ["users", batch].
            scalars = [it for it in items if not isinstance(it, _COLLECTIONS)]
            scalars += [(key, it) for key, it in pairs if not isinstance(it, _COLLECTIONS)]
            label = _mix(self._content_of(scalars))
            nested = [it for it in items if isinstance(it, _COLLECTIONS)]
            if scalars and len(nested) == 1 and not pairs:
                # Hash ["users", batch] like {"users": batch}, so that the batches' digests add up
                # to the digest of the whole set.
                content = label * self._content_of(nested[0], depth=1)

            types = [type(it).__name__ for it in items]
            keys = self._content_of([key for key, _ in pairs])
            # Keys or mixed types suggest a record, since a set has no keys and usually one type.
            is_record = bool(pairs) or len(set(types)) > 1
            # Two items, such as ["ann", "bob"], may be a key and its value rather than a batch.
            if scalars and (is_record or len(items) == 2):
                shape = hash_value(sorted(types)) + keys
                count, total = self._shapes.get(shape, (0, 0))
                self._shapes[shape] = count + 1, (total + label * content) % _PRIME
            if is_record and len(scalars) == len(items) + len(pairs):
                # Leave the values out of `division`, so that swapping them between flat records
                # changes `content` but not `ambiguous`, and thus counts as a clear difference. Hash
                # the types in order, because their order is fixed in a record but not in a set.
                division = hash_value(types) + keys
        self._content += content
        self._ambiguous += strings
        self._division += _mix(division)
        self._chunks += 1

    def add_undecoded(self, chunk: bytes) -> None:
        """Add a chunk in an unknown format. Any difference in such a chunk counts as ambiguous."""
        for record in _RECORD_END.split(chunk):
            fields = _FIELD.findall(record)
            total = sum(map(hash_value, fields))
            digest = _mix(total) if 1 < len(fields) <= _MAX_ITEMS else total
            self._content += digest
            self._ambiguous += digest

    def finish(self) -> tuple[int, int]:
        """Return the `content` and `ambiguous` digests."""
        records = sum(total for count, total in self._shapes.values() if count > 1)
        division = self._division if self._chunks > 1 else 0
        return (self._content + records) % _PRIME, (self._ambiguous + division) % _PRIME

    def _content_of(self, value: object, depth: int = 0) -> int:
        return self._digest(value, depth)[0]

    def _digest(self, value: object, depth: int) -> tuple[int, int, int]:
        """Return a value's content digest, and separate hash sums for its strings and numbers.

        `depth` is the number of keys above the value, or _BATCH_DEPTH if it cannot be a batch.
        """
        if (found := self._known.get((id(value), depth))) is not None:
            return found
        if not isinstance(value, _COLLECTIONS):
            leaf = hash_value(value)
            found = (leaf, leaf, 0) if isinstance(value, _STRINGS) else (leaf, 0, leaf)
        else:
            items, pairs = contents(value)
            content, strings, numbers = 0 if items or pairs else 1, 0, 0
            item_depth = min(depth + 1, _BATCH_DEPTH)
            for key, item in pairs:
                key_content, key_strings, key_numbers = self._digest(key, _BATCH_DEPTH)
                item_content, item_strings, item_numbers = self._digest(item, item_depth)
                # Multiply rather than hash, so that an item split across chunks gives the same sum.
                pair = _mix(key_content + depth) * item_content
                content += pair if depth < _BATCH_DEPTH else _mix(pair)
                strings += key_strings + item_strings
                numbers += key_numbers + item_numbers
            for item in items:
                item_content, item_strings, item_numbers = self._digest(item, _BATCH_DEPTH)
                content += _mix(item_content)
                strings += item_strings
                numbers += item_numbers
            found = content % _PRIME, strings % _PRIME, numbers % _PRIME
        if is_worth_caching(value):
            self._known[id(value), depth] = found
        return found


def _mix(digest: int) -> int:
    """Scramble a digest, so that sums of the results still reflect how values were grouped."""
    mixed = (digest + 1) * 0x9E3779B97F4A7C15 % _PRIME
    return (mixed ^ mixed >> 29) ** 3 % _PRIME
