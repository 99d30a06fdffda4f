"""Streams a snapshot: an etcd database file followed by its SHA-256.

The state is captured at one point in time and encoded as the client reads, so the member keeps
serving requests and never holds the whole file in memory.
"""

import logging
from collections.abc import Iterator
from hashlib import sha256
from typing import Final

from pyetcd.base.scheduler import in_pieces
from pyetcd.protocol.messages.maintenance import SnapshotRequest, SnapshotResponse
from pyetcd.protocol.v3_errors import unavailable
from pyetcd.server.current_users import may_use_known_users
from pyetcd.server.server import MemberServer
from pyetcd.v3.machine.database import DatabaseFile
from pyetcd.v3.machine.users import V3Auth
from pyetcd.v3.services.coroutines import until
from pyetcd.v3.services.leader_check import needs_leader
from pyetcd.v3.services.slow_readers import abort_under_pressure
from pyetcd.v3.services.waiting import WaitingService
from pyetcd.v3.store import FrozenStore
from pyetcd.v3.transport.call import REFERENCE_BYTES, Call, charge
from pyetcd.version import STORAGE_VERSION

log = logging.getLogger(__name__)

# The fixed number of bytes charged to the client per download. Versions are charged separately.
_ENCODER_BYTES: Final = 1 << 20


class SnapshotService(WaitingService):
    async def snapshot(self, request: SnapshotRequest, call: Call) -> None:
        """Send a snapshot with every write that was acknowledged before the request.

        Without a quorum, send this member's own state, unless the call requires a leader.
        """
        charge(call, _ENCODER_BYTES)
        # Mark the call as cancellable before the first wait, so that the client's deadline applies.
        call.on_cancel(lambda: None)
        if (
            refused := await until(lambda done: self.server.read_index(done, call, request))
        ) is not None:
            if needs_leader(call) or not may_use_known_users(self.server):
                self.guard.check(request, call)
                raise unavailable(refused)
            # Continue anyway, as etcd does, because this may be the last surviving member.
            log.warning(
                "the snapshot for %s may be outdated: %s", call.remote_address, refused.cause
            )
        # Continue in a later time slice. This lets the applier finish its current batch before the
        # store is frozen, and spreads out the work if many downloads begin at once.
        await self.next_slice(request, call)
        if call.is_closed:
            return
        store = self.store
        versions = store.key_count + store.history.count_since(store.compact_revision)
        # Cap the charge, so that a small budget limits concurrent downloads instead of refusing all
        # of them. Undercharging is tolerable, because a download holds only references, which take
        # much less memory than the versions that they point to. The cap is a fixed share, because
        # the allowance shrinks with each download and would admit any number of them.
        charge(call, min(REFERENCE_BYTES * versions, call.account.budget.limit // 4))
        frozen = store.freeze()
        v2 = self.server.applier.states[0]
        pins = abort_under_pressure(call, [v2.pin(), frozen.pin, store.pin_all()])

        def release() -> None:
            for pin in pins:
                pin.release()

        def end() -> None:
            release()
            call.end()

        call.on_cancel(release)
        file = capture(self.server, frozen, self.guard.auth, has_v2=self._includes_v2(call))
        self.scheduler.add(in_pieces(_encode(file, frozen), call, call.send, end), call)

    def _includes_v2(self, call: Call) -> bool:
        if self.guard.auth.enabled or not self.server.applier.states[0].auth_revision:
            return True
        log.warning(
            "the snapshot for %s omits the v2 data, because only the v2 API requires a"
            " password: save it with pyetcdctl --user root, or enable authentication in both",
            call.remote_address,
        )
        return False


def capture(
    server: MemberServer, frozen: FrozenStore, auth: V3Auth, *, has_v2: bool = True
) -> DatabaseFile:
    """Capture a member's current state as an etcd database. The caller must release the pin."""
    applier = server.applier
    state = applier.states[0]
    v2 = (state.capture(), state.capture()) if has_v2 else None
    return DatabaseFile(
        frozen, auth, server.cluster, server.raft_index, server.term, applier.time, v2
    )


def with_digest(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the chunks of a database file, followed by the snapshot's SHA-256 trailer."""
    digest = sha256()
    for chunk in chunks:
        digest.update(chunk)
        yield chunk
    yield digest.digest()


def _encode(file: DatabaseFile, frozen: FrozenStore) -> Iterator[SnapshotResponse | None]:
    """Yield None after each preparation step, and then yield the snapshot's response messages."""
    for _ in file.prepare():
        yield None
    # Let compaction free versions that are written during the download. The snapshot's own versions
    # stay pinned.
    frozen.pin.release()
    left = file.size
    for chunk in with_digest(file.chunks()):
        left = max(0, left - len(chunk))
        yield SnapshotResponse(remaining_bytes=left, blob=chunk, version=STORAGE_VERSION)
