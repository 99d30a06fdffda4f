"""A client that downloads snapshots and lists keys.

Every download must be a prefix of the correct response, and must be complete if its status is OK.
"""

from functools import partial
from hashlib import sha256
from itertools import pairwise
from typing import Final

from pyetcd.protocol.messages.maintenance import SnapshotRequest, SnapshotResponse
from pyetcd.protocol.messages.rpc import RangeRequest, RangeResponse, RangeStreamResponse
from pyetcd.protocol.v3_errors import V3Error
from raft.sim import MILLISECOND, SECOND, Unsafe
from scripts.sim.actor import Actor
from scripts.sim.records.v3 import ALL, V3History
from scripts.sim.v3.member_channel import MemberChannel
from scripts.sim.v3.process import ClientProcess

_DIGEST_BYTES: Final = 32


class V3Downloader(Actor):
    """Runs one download at a time, without a deadline."""

    def __init__(self, process: ClientProcess, history: V3History, number: int) -> None:
        super().__init__(process.world, f"v3 downloader {number}", SECOND)
        self._process = process
        self._history = history
        self.is_busy = False

    def _act(self) -> None:
        channel = self._process.find()
        if channel is None:
            self._rest()
            return
        self.is_busy = True
        if self._random.random() < 0.4:
            self._save_snapshot(channel)
        else:
            self._list(channel)

    def _add[T](self, parts: list[T], part: T) -> None:
        """Append `part` to `parts`. The first part may also trigger a stall or a disconnect."""
        if not parts and self._random.random() < 0.5:
            self._process.disturb_within(2 * MILLISECOND)
        parts.append(part)

    def _finish(self, what: str, error: V3Error | None) -> None:
        self._world.count(f"v3 {what} {'failed' if error else 'complete'}")
        self.is_busy = False
        self._rest()

    def _save_snapshot(self, channel: MemberChannel) -> None:
        parts: list[SnapshotResponse] = []

        def ended(error: V3Error | None) -> None:
            require_snapshot(parts, is_complete=error is None)
            self._finish("snapshots", error)

        channel.stream("Maintenance.Snapshot", SnapshotRequest(), partial(self._add, parts), ended)

    def _list(self, channel: MemberChannel) -> None:
        history, rng = self._history, self._random
        keys = len(history.contents[history.revision])
        limit, revision = rng.randint(0, keys + 1), rng.choice((0, history.revision))
        request = RangeRequest(ALL, ALL, limit=limit, revision=revision)
        parts: list[RangeResponse] = []

        def received(message: RangeStreamResponse | RangeResponse) -> None:
            part = message if isinstance(message, RangeResponse) else message.range_response
            self._add(parts, part or RangeResponse())

        def ended(error: V3Error | None) -> None:
            require_list(history, request, parts, is_complete=error is None)
            self._finish("lists", error)

        name = "KV.RangeStream" if channel.offers("KV.RangeStream") else "KV.Range"
        channel.stream(name, request, received, ended)


def require_snapshot(parts: list[SnapshotResponse], *, is_complete: bool) -> None:
    """Raise Unsafe if a snapshot stream has a gap, or is complete but fails its checksum."""
    for before, part in pairwise(parts):
        if part.remaining_bytes != max(0, before.remaining_bytes - len(part.blob)):
            raise Unsafe(f"a snapshot has a gap where {before.remaining_bytes} bytes remain")
    data = b"".join(part.blob for part in parts)
    if is_complete and sha256(data[:-_DIGEST_BYTES]).digest() != data[-_DIGEST_BYTES:]:
        raise Unsafe("a snapshot ends with OK, but does not match its digest")


def require_list(
    history: V3History, request: RangeRequest, parts: list[RangeResponse], *, is_complete: bool
) -> None:
    """Raise Unsafe unless `parts` is a correct response to `request`, a read of all keys.

    If the stream did not complete, `parts` only has to be a prefix of the correct response.
    """
    last = parts[-1] if parts else RangeResponse()
    revision = request.revision or (last.header.revision if last.header else 0)
    if is_complete and last.header is None:
        raise Unsafe("a list ends with OK, but without a revision")
    if not revision:
        return
    every = [kv.encode() for _, kv in sorted(history.contents[revision].items())]
    expected = every[: request.limit or None]
    found = [kv.encode() for part in parts for kv in part.kvs]
    if found != (expected if is_complete else expected[: len(found)]):
        raise Unsafe(f"a list of revision {revision} has other keys")
    if is_complete:
        # The revision must arrive with the last keys, because Kubernetes stops reading the stream
        # once it has as many keys as it asked for.
        if found and not last.kvs:
            raise Unsafe("the revision of a list comes after its last key")
        if (last.count, last.more) != (len(every), len(every) > len(found)):
            raise Unsafe(f"a list of {len(every)} keys has count {last.count} and more {last.more}")
