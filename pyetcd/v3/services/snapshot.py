"""Streams a snapshot: etcd's database file, and then its SHA-256.

The state is captured at one moment, and encoded while the client reads. So the member goes on
serving requests, and the file is never in memory as a whole.
"""

import logging
from collections.abc import Iterator
from hashlib import sha256
from typing import Final

from pyetcd.scheduler import in_pieces
from pyetcd.server.server import MemberServer
from pyetcd.v3.machine.database import DatabaseFile
from pyetcd.v3.machine.users import V3Auth
from pyetcd.v3.messages.maintenance import SnapshotRequest, SnapshotResponse
from pyetcd.v3.services.coroutines import until
from pyetcd.v3.services.slow_readers import keep_history_for
from pyetcd.v3.services.waiting import WaitingService
from pyetcd.v3.store import FrozenStore
from pyetcd.v3.transport.call import REFERENCE_BYTES, Call, charge
from pyetcd.version import CLUSTER_VERSION

log = logging.getLogger(__name__)

# What a download counts towards its client's budget, in addition to the sorted list of all keys
_ENCODER_BYTES: Final = 1 << 20


class SnapshotService(WaitingService):
    """The method Maintenance.Snapshot."""

    async def snapshot(self, request: SnapshotRequest, call: Call) -> None:
        """Send a snapshot with every write that was acknowledged before the request."""
        charge(call, _ENCODER_BYTES + REFERENCE_BYTES * self.store.key_count)
        # Before the first wait, so that the transport applies the client's deadline.
        call.on_cancel(lambda: None)
        if (refused := await until(self.server.read_index)) is not None:
            # As in etcd, because this can be the last member that is left.
            log.warning(
                "the snapshot for %s may be outdated: %s", call.remote_address, refused.cause
            )
        # The applier may be in the middle of a batch, and many downloads can begin at once.
        await self.next_slice(request, call)
        if call.is_closed:
            return
        frozen = self.store.freeze()
        readers = [keep_history_for(call, it) for it in self.server.applier.states]

        def release() -> None:
            frozen.release()
            for reader in readers:
                reader.release()

        def end() -> None:
            release()
            call.end()

        call.on_cancel(release)
        file = capture(self.server, frozen, self.guard.auth, has_v2=self._includes_v2(call))
        self.scheduler.add(in_pieces(_encode(file), call, call.send, end), call)

    def _includes_v2(self, call: Call) -> bool:
        if self.guard.auth.enabled or not self.server.applier.states[0].auth_revision:
            return True
        log.warning(
            "the snapshot for %s has no data of the v2 API, because only that API has a"
            " password: save it with pyetcdctl --user root, or enable authentication in both",
            call.remote_address,
        )
        return False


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
