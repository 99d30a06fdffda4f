"""Computes digests that ignore order, but reflect which key or record each value belongs to.

Each item of a collection is hashed before the items are summed. Chunks are summed without hashing,
because they may be batches of a set that each server divides differently. If several chunks have
the same fields, they are treated as records too.

Some differences may be harmless: "12" and "21" could be the same set joined in two orders, and
`[1, ["a"]]` could be a worker with its jobs or the first batch of a set. Such differences change
the `content` digest, so they are reported. They also change the `ambiguous` digest, so they do not
stop the server.
"""

import re
from typing import Final

from raft.runtime.state_formats import Node, contents, hash_value, is_worth_caching

_PRIME: Final = 2**61 - 1
# A chunk or line with more items or keys than this is treated as a batch rather than a record.
_MAX_ITEMS: Final = 8
_MAX_KEYS: Final = 100
# A batch may be nested under up to this many keys, as in {"users": {"admins": batch}}.
_BATCH_DEPTH: Final = 3
_COLLECTIONS: Final = (dict, list, tuple, Node)
_STRINGS: Final = (str, bytes, bytearray)
# In an unknown format, a newline or closing bracket ends a record. Fields look like `a`, `a=1` or
# `'a': 1`.
_RECORD_END: Final = re.compile(rb"[\n)\]}]")
_FIELD: Final = re.compile(rb"[^\s,;|(\[{]+(?:(?<=:) [^\s,;|(\[{]+)?")


class RecordDigester:
    """Computes the record digests of one state from its chunks, which may arrive in any order."""

    def __init__(self) -> None:
        self._content = self._ambiguous = self._chunks = 0
        # A digest that changes when values move between chunks that may be batches.
        self._division = 0
        # For each shape (a chunk's keys and field types): the number of chunks with that shape, and
        # their combined digest when they are treated as records.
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
            nested = [it for it in items if isinstance(it, _COLLECTIONS)]
            fields = [it for it in items if not isinstance(it, _COLLECTIONS)]
            fields += [it for it in pairs if not isinstance(it[1], _COLLECTIONS)]
            label = _mix(self._digest(fields, 0)[0])
            if fields and len(nested) == 1 and not pairs:
                # Hash ["users", batch] like {"users": batch}, so that the digests of the batches
                # add up to that of the whole set.
                content = label * self._digest(nested[0], 1)[0]
            types = [type(it).__name__ for it in items]
            keys = self._digest([key for key, _ in pairs], 0)[0]
            shape = hash_value(sorted(types)) + keys
            is_record = bool(pairs) or len(set(types)) > 1
            # Two items, such as ["ann", "bob"], may be a key and its value rather than a batch.
            if fields and (is_record or len(items) == 2):
                count, total = self._shapes.get(shape, (0, 0))
                self._shapes[shape] = count + 1, (total + label * content) % _PRIME
            if is_record and len(fields) == len(items) + len(pairs):
                # Include the order of the field types, which is fixed in a record but not in a set.
                division = hash_value(types) + keys
        self._content += content
        self._ambiguous += strings
        self._division += _mix(division)
        self._chunks += 1

    def add_undecoded(self, chunk: bytes) -> None:
        """Add a chunk in an unknown format. Every difference in it is ambiguous."""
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

    def _digest(self, value: object, depth: int) -> tuple[int, int, int]:
        """Return the digest of a value, and the plain sums of its strings and of its numbers."""
        if (found := self._known.get((id(value), depth))) is not None:
            return found
        if not isinstance(value, _COLLECTIONS):
            leaf = hash_value(value)
            found = (leaf, leaf, 0) if isinstance(value, _STRINGS) else (leaf, 0, leaf)
        else:
            items, pairs = contents(value)
            content, strings, numbers = 0 if items or pairs else 1, 0, 0
            for key, item in pairs:
                of_key = self._digest(key, _BATCH_DEPTH)
                of_item = self._digest(item, min(depth + 1, _BATCH_DEPTH))
                pair = _mix(of_key[0] + depth) * of_item[0]
                content += pair if depth < _BATCH_DEPTH else _mix(pair)
                strings += of_key[1] + of_item[1]
                numbers += of_key[2] + of_item[2]
            for item in items:
                of_item = self._digest(item, _BATCH_DEPTH)
                content += _mix(of_item[0])
                strings += of_item[1]
                numbers += of_item[2]
            found = content % _PRIME, strings % _PRIME, numbers % _PRIME
        if is_worth_caching(value):
            self._known[id(value), depth] = found
        return found


def _mix(digest: int) -> int:
    """Scramble a digest, so that sums of the results still reflect how values were grouped."""
    mixed = (digest + 1) * 0x9E3779B97F4A7C15 % _PRIME
    return (mixed ^ mixed >> 29) ** 3 % _PRIME
