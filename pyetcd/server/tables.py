"""Incrementally encodes snapshot records that contain large dictionaries, such as all users."""

from collections.abc import Callable, Iterator
from heapq import merge
from io import BytesIO
from itertools import islice
from typing import Any, Final, NamedTuple

import msgpack

from pyetcd.base.step_size import StepSize

# The number of rows per step, which is about 1 ms of work
_ROWS_AT_ONCE: Final[StepSize] = 1000


class Table(NamedTuple):
    """A dictionary with immutable values, which is encoded as a list of rows sorted by name."""

    items: dict[str, Any]
    # Builds a row from a name and its value
    row: Callable[[str, Any], Any]

    def frozen(self) -> Table:
        return Table(self.items.copy(), self.row)

    def rows(self) -> Iterator[Any]:
        """Yield the rows in name order. All names are sorted up front."""
        for name in sorted(self.items):
            yield self.row(name, self.items[name])


def pack_in_steps(record: list[object]) -> Iterator[bytes]:
    """Capture a record now, and return an iterator that lazily encodes it as one chunk.

    Until that chunk is complete, the iterator yields an empty chunk after each step. Empty chunks
    are not saved.
    """
    return _pack([field.frozen() if isinstance(field, Table) else field for field in record])


def _pack(record: list[object]) -> Iterator[bytes]:
    packer = msgpack.Packer(unicode_errors="surrogateescape")
    # Use BytesIO to avoid bytearray's final copy, as the result can be nearly the quota's size.
    packed = BytesIO()
    packed.write(packer.pack_array_header(len(record)))
    for field in record:
        if not isinstance(field, Table):
            packed.write(packer.pack(field))
            continue
        items = field.items
        packed.write(packer.pack_array_header(len(items)))
        runs = []
        for run in _batches(iter(items)):
            runs.append(sorted(run))
            if len(run) == _ROWS_AT_ONCE:
                yield b""
        for names in _batches(iter(merge(*runs))):
            for name in names:
                packed.write(packer.pack(field.row(name, items[name])))
            if len(names) == _ROWS_AT_ONCE:
                yield b""
    yield packed.getvalue()


def _batches(names: Iterator[str]) -> Iterator[list[str]]:
    while batch := list(islice(names, _ROWS_AT_ONCE)):
        yield batch
