"""Data types for a mirror's changes and progress. This module does no I/O."""

import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final, Self, TypeAlias

from pyetcd.ctl.v3.arguments import encoded
from pyetcd.ctl.v3.output import text
from pyetcd.ctl.v3.transactions import MAX_BYTES

# Maps key names, without the prefix, to their new values, or to None for a deletion.
Changes: TypeAlias = dict[bytes, bytes | None]

# The prefix of the destination keys that store each mirror's progress. They are never copied.
PROGRESS_KEYS: Final = b"pyetcdctl/mirror/"


@dataclass(frozen=True, slots=True)
class Progress:
    """How far a mirror has copied. Stored at the destination so that the mirror can resume."""

    # The source cluster's ID
    cluster_id: int
    # The source prefix that is being mirrored
    prefix: bytes
    # The source revision that the destination reflects
    revision: int
    # The first key name that the initial copy has yet to cover, or None once that copy is complete
    copied_to: bytes | None = None

    def encode(self) -> bytes:
        fields: dict[str, object] = {
            "source": f"{self.cluster_id:x}",
            "prefix": text(self.prefix),
            "revision": self.revision,
        }
        if self.copied_to is not None:
            fields["copied_to"] = text(self.copied_to)
        return json.dumps(fields).encode()

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Decode a stored progress record. Raises ValueError if it is invalid."""
        try:
            fields = json.loads(data)
            copied_to = fields.get("copied_to")
            return cls(
                int(fields["source"], 16),
                encoded(fields["prefix"]),
                int(fields["revision"]),
                None if copied_to is None else encoded(copied_to),
            )
        except (AttributeError, KeyError, TypeError) as error:
            raise ValueError(f"invalid mirror progress record: {data!r}") from error

    def is_of(self, cluster_id: int, prefix: bytes) -> bool:
        return (self.cluster_id, self.prefix) == (cluster_id, prefix)


@dataclass(frozen=True, slots=True)
class Step:
    """A set of changes to apply atomically, and the mirror's progress after applying them."""

    changes: Changes
    progress: Progress

    @property
    def size_bytes(self) -> int:
        return sum(len(name) + len(value or b"") for name, value in self.changes.items())


def joined(steps: Iterable[Step], max_operations: int) -> Iterator[Step]:
    """Merge consecutive steps for as long as the result fits in one transaction."""
    ready: Step | None = None
    for step in steps:
        if ready is not None and (
            # Reserve one operation for saving the progress.
            len(ready.changes) + len(step.changes) >= max_operations
            or ready.size_bytes + step.size_bytes > MAX_BYTES
            # A transaction can change a key only once.
            or ready.changes.keys() & step.changes.keys()
        ):
            yield ready
            ready = None
        ready = step if ready is None else Step(ready.changes | step.changes, step.progress)
    if ready is not None:
        yield ready
