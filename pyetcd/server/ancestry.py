"""Records where a cluster branched from its predecessor, so backups can tell which is current.

A restore writes the record into the new cluster's first snapshot, and the log entries of
`--force-new-cluster` replace it. It reaches other members with the rest of the replicated state.
"""

from collections.abc import Iterator
from itertools import chain
from typing import Final, NamedTuple

import msgpack

# The request ID that marks the log entries of --force-new-cluster. Earlier releases ignore it.
FORCED: Final = int.from_bytes(b"force")
# Release 1.2 rejects unknown chunks, so this one looks like an empty table of revision times, which
# the real table then overwrites. It must therefore directly precede the v3 state.
_PREFIX: Final = msgpack.packb(("times", (), (("ancestry", None),)))[:-1]


class Ancestry(NamedTuple):
    """A cluster's predecessor, and the last state that the two had in common."""

    # 0 after a restore from a snapshot or a data directory
    cluster_id: int
    raft_index: int
    # The term of that entry, or of the following entry after `--force-new-cluster`
    term: int
    # 0 after `--force-new-cluster`, which leaves the revision unchanged
    revision: int

    @staticmethod
    def decode(value: object) -> "Ancestry | None":
        """Parse a record from a decoded msgpack or JSON value. Raises ValueError."""
        match value:
            case None:
                return None
            case [int(cluster_id), int(raft_index), int(term), int(revision), *_]:
                return Ancestry(cluster_id, raft_index, term, revision)
            case _:
                raise ValueError("invalid ancestry")


def capture_ancestry(ancestry: Ancestry | None) -> list[bytes]:
    """Return the snapshot chunks that store the record."""
    return [] if ancestry is None else [_PREFIX + msgpack.packb(ancestry)]


def take_ancestry(chunks: Iterator[bytes]) -> tuple[Ancestry | None, Iterator[bytes]]:
    """Return the record, if it comes next, and the remaining chunks. Raises ValueError."""
    chunk = next(chunks, None)
    if chunk is None:
        return None, chunks
    if not chunk.startswith(_PREFIX):
        return None, chain([chunk], chunks)
    return Ancestry.decode(msgpack.unpackb(chunk[len(_PREFIX) :])), chunks
