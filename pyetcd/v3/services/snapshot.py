"""Streams a snapshot: etcd's database file, and then its SHA-256.

The state is captured at one moment, and encoded while the client reads. So the member goes on
serving requests, and the file is never in memory as a whole.
"""

import logging
from collections.abc import Iterator
from hashlib import sha256
from typing import Final

from pyetcd.errors import EtcdError
from pyetcd.http.outbox import SNAPSHOT_SECONDS
from pyetcd.scheduler import Work, in_pieces
from pyetcd.server.server import MemberServer
from pyetcd.v3.errors import V3Error
from pyetcd.v3.machine.database import DatabaseFile
from pyetcd.v3.machine.users import V3Auth
from pyetcd.v3.messages.maintenance import SnapshotRequest, SnapshotResponse
from pyetcd.v3.services.guard import Guard
from pyetcd.v3.services.slow_readers import keep_history_for
from pyetcd.v3.store import FrozenStore, Store
from pyetcd.v3.store.readers import Reader
from pyetcd.v3.transport.call import REFERENCE_BYTES, Call, charge
from pyetcd.version import CLUSTER_VERSION

log = logging.getLogger(__name__)

# What a download counts towards its client's budget, in addition to the sorted list of all keys
_ENCODER_BYTES: Final = 1 << 20


class SnapshotStream:
    """Sends one snapshot, with every write that was acknowledged before the request."""

    def __init__(self, server: MemberServer, store: Store, guard: Guard, call: Call) -> None:
        self._server = server
        self._store = store
        self._guard = guard
        self._call = call
        self._frozen: FrozenStore | None = None
        self._history: Reader | None = None
        charge(call, _ENCODER_BYTES + REFERENCE_BYTES * store.key_count)
        call.patience_seconds = SNAPSHOT_SECONDS
        call.on_cancel(self._release)
        server.read_index(self._on_confirmed)

    def _on_confirmed(self, refused: EtcdError | None) -> None:
        if refused is not None:
            # As in etcd, because this can be the last member that is left.
            log.warning(
                "the snapshot for %s may be outdated: %s", self._call.remote_address, refused.cause
            )
        # Later, because the applier may be in the middle of a batch, and others may begin, too.
        self._server.scheduler.add(self._send(), self._call)

    def _send(self) -> Work:
        if self._call.is_closed:
            return
        try:
            # The permission may have been revoked before the read index.
            self._guard.check(SnapshotRequest(), self._call)
        except V3Error as error:
            self._call.fail(error)
            return
        auth = self._guard.auth
        has_v2 = auth.enabled or not self._server.applier.states[0].auth_revision
        if not has_v2:
            log.warning(
                "the snapshot for %s has no data of the v2 API, because only that API has a"
                " password: save it with pyetcdctl --user root, or enable authentication in both",
                self._call.remote_address,
            )
        self._frozen = self._store.freeze()
        self._history = keep_history_for(self._call, self._store)
        file = capture(self._server, self._frozen, auth, has_v2=has_v2)
        yield from in_pieces(_encode(file), self._call, self._call.send, self._end)

    def _end(self) -> None:
        self._release()
        self._call.end()

    def _release(self) -> None:
        for holder in (self._frozen, self._history):
            if holder is not None:
                holder.release()


def capture(
    server: MemberServer, frozen: FrozenStore, auth: V3Auth, *, has_v2: bool = True
) -> DatabaseFile:
    """Return the present state of a member as a file of etcd. The caller releases the store."""
    applier = server.applier
    state = applier.states[0]
    v2 = (state.capture(), state.capture()) if has_v2 else None
    return DatabaseFile(
        frozen, auth, server.cluster, server.raft_index, server.term, applier.time, v2
    )


def with_digest(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Yield a file of etcd, and then the SHA-256 that a snapshot has at its end."""
    digest = sha256()
    for chunk in chunks:
        digest.update(chunk)
        yield chunk
    yield digest.digest()


def _encode(file: DatabaseFile) -> Iterator[SnapshotResponse | None]:
    """Yield the messages, and None before them after each step of other work."""
    for _ in file.prepare():
        yield None
    left = file.size
    for chunk in with_digest(file.chunks()):
        left = max(0, left - len(chunk))
        yield SnapshotResponse(remaining_bytes=left, blob=chunk, version=CLUSTER_VERSION)
