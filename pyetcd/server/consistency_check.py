"""The consistency check, in which members compare digests of their states through the log.

Every member hashes each entry that it applies, along with the entry's outcome (`ApiState.outcome`).
After each block of `BLOCK_ENTRIES` entries, the member proposes its digest as a `ReportDigest`
command. A member whose digest differs from the majority's has corrupt memory, a corrupt file or a
bug, so it exits rather than serve its state. An idle cluster reports nothing.

A digest only covers the state that its block's entries changed, so a key that differs between
members goes unnoticed until the key is next written. Snapshots do not store digests, so a member
restored from a snapshot resumes checking with the next block.
"""

import logging
from collections import Counter
from collections.abc import Callable, Collection
from typing import Final

from pyetcd.protocol.majority import is_majority
from pyetcd.server.commands import ReportDigest
from raft.storage.checksum import crc32

log = logging.getLogger(__name__)

# Raise this with any change that affects the digests, such as a different `BLOCK_ENTRIES`. Members
# only compare digests of the same version; otherwise, the first member to be upgraded would
# disagree with the majority and exit.
DIGEST_VERSION: Final = 2
BLOCK_ENTRIES: Final = 1_000
# How many block digests to keep. Older ones are needed because reports can arrive several blocks
# late when thousands of entries are in flight.
BLOCKS_KEPT: Final = 16
# For speed, a digest covers only the two ends of a long entry and the start of an outcome string.
# Truncating the string loses little, because a long one is usually an overwritten value that was
# already hashed when it was stored.
_END_BYTES: Final = 2_048
_LONG_BYTES: Final = 2 * _END_BYTES
_TEXT_CHARACTERS: Final = 64
# How much data to buffer before hashing it in one call. This is kept below 5 kB because zlib
# releases the GIL for larger inputs, and the event loop would then have to wait to reacquire it.
_GATHERED_BYTES: Final = 4_096
# The numeric digest is limited to 30 bits, because Python multiplies larger integers more slowly.
_FACTOR: Final = 31
_MASK: Final = 0x3FFF_FFFF


class Diverged(Exception):
    def __init__(self, raft_index: int, own: int, others: int) -> None:
        super().__init__(
            f"the state of this member at entry {raft_index} (digest {own:08x}) is not that of the "
            f"majority ({others:08x}): its memory or its files are damaged, or pyetcd has a bug. "
            "Restart the member; if this happens again, replace it, but keep its data directory, "
            "which may hold the only copy of acknowledged writes if other members have lost "
            "theirs; see docs/operate/recovery.md"
        )
        self.raft_index = raft_index


class ConsistencyCheck:
    """This member's digests of the most recent blocks, and the digests reported by all members.

    Invariants:
      1. If `_is_known` is True, the digests and the buffered data cover every entry since the last
         multiple of BLOCK_ENTRIES.
      2. At most BLOCKS_KEPT blocks are kept.
    """

    def __init__(self, report: Callable[[int, int, int], None] | None = None) -> None:
        # Called after each block with DIGEST_VERSION, the last index and the digest.
        self.report = report
        # Running digests of the entries' data, and of the strings and numbers in their outcomes
        self._data_digest = 0
        self._text_digest = 0
        self._number_digest = 0
        # Entry data and outcome strings that have not been hashed yet
        self._data: list[bytes] = []
        self._data_bytes = 0
        self._texts: list[str] = []
        self._is_known = True
        self._own: dict[int, int] = {}
        self._reports: dict[int, dict[int, int]] = {}

    def add(self, raft_index: int, data: bytes, number: int, text: str) -> None:
        """Hash an applied entry, together with the outcome that `ApiState.outcome` returned."""
        if self._is_known:
            size = len(data)
            if size > _LONG_BYTES:
                data = data[:_END_BYTES] + data[-_END_BYTES:]
                size = _LONG_BYTES
            self._data.append(data)
            self._number_digest = (self._number_digest * _FACTOR + number + size) & _MASK
            if text:
                self._texts.append(text[:_TEXT_CHARACTERS])
            self._data_bytes += size
            if self._data_bytes >= _GATHERED_BYTES:
                self._digest_gathered()
        if raft_index % BLOCK_ENTRIES == 0:
            self._end_block(raft_index)

    def skip(self, raft_index: int) -> None:
        """Skip an entry that was applied while the cluster had a single member."""
        if self._is_known or raft_index % BLOCK_ENTRIES == 0:
            self.restored(raft_index)

    def restored(self, raft_index: int) -> None:
        """Skip the rest of the current block, because its earlier entries were not hashed."""
        self._begin_block()
        self._is_known = raft_index % BLOCK_ENTRIES == 0

    def take(self, report: ReportDigest, members: Collection[int]) -> None:
        """Add a member's report. Raises Diverged if this member differs from the majority."""
        if report.member_id not in members or report.version != DIGEST_VERSION:
            return
        raft_index = report.raft_index
        reports = self._reports.setdefault(raft_index, {})
        reports[report.member_id] = report.digest
        _drop_oldest(self._reports)
        own = self._own.get(raft_index)
        if own is None:
            return
        counted = Counter(checksum for member, checksum in reports.items() if member in members)
        most, count = max(counted.items(), key=lambda item: item[1])
        if is_majority(count, len(members)):
            if most != own:
                raise Diverged(raft_index, own, most)
        elif len(reports) == len(members) and len(counted) > 1:
            log.error(
                "the members differ at entry %d, and no majority agrees: %s",
                raft_index,
                ", ".join(
                    f"{member:x} has {checksum:08x}" for member, checksum in sorted(reports.items())
                ),
            )

    def _digest_gathered(self) -> None:
        self._data_digest = crc32(b"".join(self._data), self._data_digest)
        texts = "".join(self._texts).encode("utf-8", "surrogateescape")
        self._text_digest = crc32(texts, self._text_digest)
        self._data, self._data_bytes, self._texts = [], 0, []

    def _begin_block(self) -> None:
        self._data_digest = self._text_digest = self._number_digest = 0
        self._data, self._data_bytes, self._texts = [], 0, []
        self._is_known = True

    def _end_block(self, raft_index: int) -> None:
        is_known = self._is_known
        if is_known:
            self._digest_gathered()
        parts = self._data_digest, self._text_digest, self._number_digest
        self._begin_block()
        if not is_known:
            return
        digest = crc32(b"%d %d %d" % parts)
        self._own[raft_index] = digest
        _drop_oldest(self._own)
        if self.report is not None:
            self.report(DIGEST_VERSION, raft_index, digest)


def _drop_oldest(blocks: dict[int, int] | dict[int, dict[int, int]]) -> None:
    while len(blocks) > BLOCKS_KEPT:
        del blocks[min(blocks)]
