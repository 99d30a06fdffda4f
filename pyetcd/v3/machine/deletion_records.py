"""Saves the summary of deletions, so that a restored store resumes the same watches.

The summary consists of two msgpack records:

    ["times", [], [["deletions", first_revision, [[first, last, deleted_at], ...]]]]
    ["times", [], [["details", recreated_at, [[written_at, keys], ...]]]]

Old snapshots have only the first, or neither.
"""

from collections.abc import Iterator
from typing import Any

import msgpack

from pyetcd.v3.store.deletions import Deletions, Span
from pyetcd.v3.store.history import History
from pyetcd.v3.store.snapshot import CorruptSnapshot


def encode_deletions(
    deletions: Deletions, history: History, compact_revision: int
) -> Iterator[bytes]:
    """Yield the records of a store's summary, if it has one, after an empty chunk per step."""
    last = compact_revision - 1
    if deletions.first_revision > last:
        return
    # Add the compacted changes that the store has not discarded yet.
    for page in history.pages_before(compact_revision):
        for change in page:
            deletions.record(change)
        yield b""
    # The summary may have grown since the store was captured. Leave out the later revisions, which
    # a cluster that continues from this state may use for other changes.
    spans = [(span.first, span.last, min(span.deleted_at, last)) for span in deletions.spans]
    details = [
        (min(span.written_at, last), sorted(span.keys) if span.deleted_at <= last else [])
        for span in deletions.spans
    ]
    for record in (
        ("deletions", deletions.first_revision, spans),
        ("details", deletions.recreated_at, details),
    ):
        yield msgpack.packb(("times", (), (record,)))


class DeletionsDecoder:
    def __init__(self) -> None:
        # None unless the records include a summary
        self.deletions: Deletions | None = None

    def take(self, record: Any) -> bool:
        """Load a record, or return False if it is of another kind. Raises ValueError if invalid."""
        match record:
            case ["times", [], [["deletions", int(first_revision), [*rows]]]]:
                spans = [_decode_span(row) for row in rows]
                newest = max((span.deleted_at for span in spans), default=0)
                self.deletions = Deletions(first_revision, spans, recreated_at=newest)
            case ["times", [], [["details", int(recreated_at), [*rows]]]] if self.deletions:
                pairs = zip(self.deletions.spans, rows, strict=True)
                spans = [_with_details(span, row) for span, row in pairs]
                self.deletions = Deletions(self.deletions.first_revision, spans, recreated_at)
            case _:
                return False
        return True


def _decode_span(row: object) -> Span:
    """Return a span that assumes the worst about its details."""
    match row:
        case [bytes(first), bytes(last), int(deleted_at)]:
            return Span(first, last, deleted_at, deleted_at, set())
        case _:
            raise CorruptSnapshot("malformed summary of deletions")


def _with_details(span: Span, row: Any) -> Span:
    match row:
        case [int(written_at), [*keys]] if all(isinstance(key, bytes) for key in keys):
            return Span(span.first, span.last, span.deleted_at, written_at, set(keys))
        case _:
            raise CorruptSnapshot("malformed summary of deletions")
