"""Records the point at which a cluster branched from its predecessor.

When there are backups of several clusters, this record shows which cluster is the current one. A
restore writes the record into the new cluster's first snapshot, and `--force-new-cluster` replaces
it through log entries. Other members receive it with the rest of the replicated state.
"""

from collections.abc import Iterator
from itertools import chain
from typing import Final, NamedTuple

import msgpack

# The request ID that marks log entries written by --force-new-cluster. Release 1.2 ignores it.
FORCED: Final = int.from_bytes(b"force")
# The prefix of the snapshot chunk that holds the ancestry. Release 1.2 rejects unknown chunks, so
# this chunk is disguised as an empty table of revision times. It must directly precede the v3
# state, whose real table then overwrites the empty one.
_PREFIX: Final = msgpack.packb(("times", (), (("ancestry", None),)))[:-1]


class Ancestry(NamedTuple):
    """A cluster's predecessor, and the last state that the two had in common."""

    # The predecessor's ID, or 0 after a restore from a snapshot or a data directory
    cluster_id: int
    raft_index: int
    # The term of the entry at `raft_index` (with `--force-new-cluster`, of the following entry)
    term: int
    # The last common revision, or 0 after `--force-new-cluster`, which keeps all revisions
    revision: int

    @staticmethod
    def decode(value: object) -> "Ancestry | None":
        """Parse a record from decoded msgpack or JSON. Raises ValueError if it is malformed."""
        match value:
            case None:
                return None
            case [int(cluster_id), int(raft_index), int(term), int(revision), *_]:
                return Ancestry(cluster_id, raft_index, term, revision)
            case _:
                raise ValueError("invalid ancestry")


def capture_ancestry(ancestry: Ancestry | None) -> list[bytes]:
    return [] if ancestry is None else [_PREFIX + msgpack.packb(ancestry)]


def take_ancestry(chunks: Iterator[bytes]) -> tuple[Ancestry | None, Iterator[bytes]]:
    """Return the ancestry record and the remaining chunks.

    The record is None if the next chunk is not an ancestry chunk. Raises ValueError if the record
    is malformed.
    """
    chunk = next(chunks, None)
    if chunk is None:
        return None, chunks
    if not chunk.startswith(_PREFIX):
        return None, chain([chunk], chunks)
    return Ancestry.decode(msgpack.unpackb(chunk[len(_PREFIX) :])), chunks
