"""Serves `GET /v2/admin/snapshot`, which streams a backup of the running cluster.

The backup includes every write that was acknowledged before the request. The state is captured at
one point in time, then encoded incrementally during the download. The backup uses the snapshot file
format, so its checksums show whether it is complete.
"""

from collections.abc import Iterator
from typing import Final

from pyetcd.http import Request
from pyetcd.http.json_body import answer_message
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.server.server import MemberServer
from pyetcd.v2.api.authentication import Guard
from pyetcd.v2.api.long_answer import answer_in_pieces
from pyetcd.v2.store import Store
from raft import encode_snapshot

# The maximum number of concurrent backups, each of which keeps its captured state in memory
MAX_BACKUPS: Final = 2

_HEAD: Final = (
    b"Content-Type: application/octet-stream\r\n"
    b'Content-Disposition: attachment; filename="etcd-%x-%d.snapshot"\r\n'
    b"X-Etcd-Cluster-Id: %x\r\nX-Etcd-Index: %d\r\nX-Raft-Index: %d\r\n"
)


class Backups:
    def __init__(self, server: MemberServer, store: Store, guard: Guard) -> None:
        self._server = server
        self._store = store
        self._guard = guard
        self._running = 0

    def snapshot(self, request: Request) -> None:

        def confirmed(refused: EtcdError | None) -> None:
            if refused is None:
                # Defer the capture, because the applier may be in the middle of a batch.
                self._server.call_later(0.0, lambda: self._begin(request))
            elif not request.answered:
                answer_message(request, 503, refused.cause)

        self._server.read_index(confirmed, request)

    def _begin(self, request: Request) -> None:
        # Check again, because the users may have changed while this member caught up.
        if not self._guard.admits_root(request, self._begin):
            return
        server = self._server
        core, applier = server.node.core, server.applier
        raft_index = applier.raft_index
        # The state cannot be captured during a snapshot install, when it does not match the log.
        if self._running >= MAX_BACKUPS or core.restoring or core.applied_index != raft_index:
            answer_message(request, 503, "the member is busy with snapshots, try again later")
            return
        meta = core.make_snapshot_meta()
        cluster = applier.cluster
        index = self._store.index
        head = _HEAD % (cluster.id, raft_index, cluster.id, index, raft_index)
        pieces = self._count(encode_snapshot(meta, applier.capture()))
        sources = [state.pin for state in applier.states]
        answer_in_pieces(server.scheduler, request, 200, head, pieces, sources)

    def _count(self, pieces: Iterator[bytes]) -> Iterator[bytes]:
        """Yield the pieces, counting the backup as running until the generator finishes."""
        self._running += 1
        try:
            yield from pieces
        finally:
            self._running -= 1
