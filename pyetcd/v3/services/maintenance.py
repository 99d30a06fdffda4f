"""The service Maintenance: the state of one member, alarms and leadership."""

import re
from collections import deque
from collections.abc import Callable
from typing import Final

from pyetcd.server.waiting import Result
from pyetcd.v3.errors import (
    BAD_TRANSFEREE,
    INVALID_ARGUMENT,
    NO_LEADER,
    NOT_LEADER,
    TRANSFER_TIMED_OUT,
    V3Error,
)
from pyetcd.v3.machine.commands import SetAlarm
from pyetcd.v3.machine.hashing import hash_keys
from pyetcd.v3.messages import Message
from pyetcd.v3.messages import maintenance as api
from pyetcd.v3.services.service import Service
from pyetcd.v3.services.snapshot import SnapshotStream
from pyetcd.v3.store import FrozenStore
from pyetcd.v3.transport.call import Call
from pyetcd.version import CLUSTER_VERSION, ETCD_VERSION, major_minor

_BAD_VERSION: Final = (
    INVALID_ARGUMENT,
    "etcdserver: wrong downgrade target version format",
)
_BAD_TARGET: Final = (INVALID_ARGUMENT, "etcdserver: invalid downgrade target version")
_VERSION: Final = r"\d+\.\d+(\.\d+([-+].*)?)?"

# Clients take a size of 0 for an unknown one.
_EMPTY_BYTES: Final = 4096


class MaintenanceService(Service):
    """The methods of the service."""

    def status(self, request: api.StatusRequest, call: Call) -> None:
        """Return the state of this member, without asking the others."""
        server = self.server
        size = _EMPTY_BYTES + server.budget.size
        errors = [] if server.leader else [NO_LEADER[1]]
        errors += map(str, sorted(self.guard.state.alarms))
        call.answer(
            api.StatusResponse(
                header=self.header(),
                version=ETCD_VERSION,
                # Equal, because tools take a difference as a reason to defragment.
                dbSize=size,
                dbSizeInUse=size,
                dbSizeQuota=self.config.quota_bytes,
                leader=server.leader,
                raftIndex=server.node.core.status().commit_index,
                raftTerm=server.term,
                raftAppliedIndex=server.raft_index,
                errors=errors,
                isLearner=server.is_learner,
                storageVersion=CLUSTER_VERSION,
                downgradeInfo=api.DowngradeInfo(),
            )
        )

    def alarm(self, request: api.AlarmRequest, call: Call) -> None:
        """List, activate or deactivate alarms."""
        member_id = request.memberID
        try:
            kind = api.AlarmType(request.alarm)
        except ValueError:
            raise V3Error(INVALID_ARGUMENT, f"there is no alarm {request.alarm}") from None
        if request.action == api.AlarmAction.GET:
            self.read(request, call, self._list_alarms)
        elif kind == api.AlarmType.NONE:
            call.answer(api.AlarmResponse(self.header()))
        else:
            command = SetAlarm(member_id, kind, request.action == api.AlarmAction.ACTIVATE)

            def respond(is_or_was_active: Result) -> api.AlarmResponse:
                alarms = [api.AlarmMember(member_id, kind)] if is_or_was_active else []
                return api.AlarmResponse(self.header(), alarms)

            self.write(request, call, command, respond)

    def _list_alarms(self, request: api.AlarmRequest) -> api.AlarmResponse:
        """Return the alarms of a kind; NONE selects all."""
        alarms = [
            api.AlarmMember(*alarm)
            for alarm in sorted(self.guard.state.alarms)
            if request.alarm in (api.AlarmType.NONE, alarm.kind)
        ]
        return api.AlarmResponse(self.header(), alarms)

    def defragment(self, request: api.DefragmentRequest, call: Call) -> None:
        """Succeed at once, because the store has no file that could be fragmented."""
        call.answer(api.DefragmentResponse())

    def snapshot(self, request: api.SnapshotRequest, call: Call) -> None:
        """Send etcd's database file with all data."""
        SnapshotStream(self.server, self.store, self.guard, call)

    def hash(self, request: api.HashRequest, call: Call) -> None:
        """Hash all keys. etcd includes everything else in its file, which pyetcd does not have."""
        self._hash(0, call, lambda _, digest: api.HashResponse(self.header(), digest))

    def hash_kv(self, request: api.HashKVRequest, call: Call) -> None:
        """Hash the keys up to a revision; 0 is the current one."""

        # Older clients compare members by the revision in the header.
        header = self.header()

        def respond(frozen: FrozenStore, digest: int) -> Message:
            compacted, revision = frozen.compact_revision, request.revision or frozen.revision
            return api.HashKVResponse(header, digest, compacted, revision)

        self.store.check_revision(request.revision)
        self._hash(request.revision, call, respond)

    def _hash(
        self, revision: int, call: Call, respond: Callable[[FrozenStore, int], Message]
    ) -> None:
        frozen = self.store.freeze()
        # Only the last one, which includes all keys
        digests = deque[int](maxlen=1)
        steps = map(digests.append, hash_keys(frozen, revision or frozen.revision))
        self.answer_after(steps, call, lambda: respond(frozen, digests[0]))

    def downgrade(self, request: api.DowngradeRequest, call: Call) -> None:
        """Refuse a downgrade, because pyetcd has none. So there is nothing to cancel."""
        if request.action == api.DowngradeAction.CANCEL:
            call.answer(api.DowngradeResponse(self.header(), major_minor(CLUSTER_VERSION)))
        elif re.fullmatch(_VERSION, request.version) is None:
            raise V3Error(*_BAD_VERSION)
        else:
            raise V3Error(*_BAD_TARGET)

    def move_leader(self, request: api.MoveLeaderRequest, call: Call) -> None:
        """Let another voting member lead. Only the leader can do this."""
        server = self.server
        if not server.is_leader:
            raise V3Error(*NOT_LEADER)
        transferee = server.cluster.members.get(request.targetID)
        if transferee is None or transferee.is_learner:
            raise V3Error(*BAD_TRANSFEREE)

        def done(has_moved: bool) -> None:
            if has_moved:
                call.answer(api.MoveLeaderResponse())
            else:
                call.fail(V3Error(*TRANSFER_TIMED_OUT))

        server.move_leader(transferee.id, done)
