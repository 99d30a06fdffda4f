"""Where a cluster has branched from its predecessor. Backups use this to tell which is current.

A restore writes the record into the first snapshot of the new cluster, and the log entries of
`--force-new-cluster` replace it. It reaches other members with the rest of the replicated state.
"""

from collections.abc import Iterator
from itertools import chain
from typing import Final, NamedTuple

import msgpack

# The request ID of the log entries of --force-new-cluster, which earlier releases ignore
FORCED: Final = int.from_bytes(b"force")
# Release 1.2 rejects unknown chunks. To it, this is an empty table of revision times, which the
# real table replaces, so the chunk must come directly before the state of the v3 API.
_PREFIX: Final = msgpack.packb(("times", (), (("ancestry", None),)))[:-1]


class Ancestry(NamedTuple):
    """The predecessor of a cluster, and the last state that both had in common."""

    # 0 after a restore from a snapshot or a data directory
    cluster_id: int
    raft_index: int
    # Of that entry; after `--force-new-cluster`, of the next one
    term: int
    # 0 after `--force-new-cluster`, which leaves the revision unchanged
    revision: int

    @staticmethod
    def decode(value: object) -> "Ancestry | None":
        """Return the record in a value of msgpack or JSON. Raises ValueError."""
        match value:
            case None:
                return None
            case [int(cluster_id), int(raft_index), int(term), int(revision), *_]:
                return Ancestry(cluster_id, raft_index, term, revision)
            case _:
                raise ValueError("invalid ancestry")


def capture_ancestry(ancestry: Ancestry | None) -> list[bytes]:
    """Return the chunks for a snapshot."""
    return [] if ancestry is None else [_PREFIX + msgpack.packb(ancestry)]


def take_ancestry(chunks: Iterator[bytes]) -> tuple[Ancestry | None, Iterator[bytes]]:
    """Return the record, if it is the next chunk, and the other chunks. Raises ValueError."""
    chunk = next(chunks, None)
    if chunk is None:
        return None, chunks
    if not chunk.startswith(_PREFIX):
        return None, chain([chunk], chunks)
    return Ancestry.decode(msgpack.unpackb(chunk[len(_PREFIX) :])), chunks
