"""The Maintenance service: member status, alarms, compaction and leadership transfer."""

import re
from collections import deque
from functools import partial
from typing import Final

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages import maintenance as api
from pyetcd.protocol.messages.rpc import CompactionRequest, CompactionResponse
from pyetcd.protocol.v3_errors import (
    BAD_TRANSFEREE,
    INVALID_ARGUMENT,
    NO_LEADER,
    NOT_LEADER,
    RESOURCE_EXHAUSTED,
    TIMED_OUT,
    TRANSFER_TIMED_OUT,
    V3Error,
)
from pyetcd.server.cluster.cluster_version import cluster_version
from pyetcd.server.serving import COMMITS
from pyetcd.v3.machine.commands import Compact, SetAlarm
from pyetcd.v3.machine.hashing import hash_keys
from pyetcd.v3.services.coroutines import until
from pyetcd.v3.services.waiting import WaitingService
from pyetcd.v3.transport.call import Call
from pyetcd.version import ETCD_VERSION, STORAGE_VERSION, major_minor

_BAD_VERSION: Final = (
    INVALID_ARGUMENT,
    "etcdserver: wrong downgrade target version format",
)
_BAD_TARGET: Final = (INVALID_ARGUMENT, "etcdserver: invalid downgrade target version")
_VERSION: Final = r"\d+\.\d+(\.\d+([-+].*)?)?"

# The size reported for an empty store, because clients treat a size of 0 as unknown
_EMPTY_BYTES: Final = 4096
# The maximum number of active alarms. A limit is needed because clients can raise alarms for any
# member ID, and every write scans all alarms.
MAX_ALARMS: Final = 1000


class MaintenanceService(WaitingService):
    async def status(self, request: api.StatusRequest, call: Call) -> Message:
        """Return this member's status, without contacting the other members."""
        server = self.server
        size = _EMPTY_BYTES + server.budget.size
        errors = [] if server.leader else [NO_LEADER[1]]
        errors += map(str, sorted(self.state.alarms))
        return api.StatusResponse(
            header=self.header(),
            version=ETCD_VERSION,
            # Report equal sizes, because tools treat a difference as a reason to defragment.
            dbSize=size,
            dbSizeInUse=size,
            dbSizeQuota=server.budget.reported_quota,
            leader=server.leader,
            raftIndex=server.node.core.status().commit_index,
            raftTerm=server.term,
            raftAppliedIndex=server.raft_index,
            errors=errors,
            isLearner=server.is_learner,
            storageVersion=STORAGE_VERSION,
            downgradeInfo=api.DowngradeInfo(),
        )

    async def alarm(self, request: api.AlarmRequest, call: Call) -> Message:
        """List, activate or deactivate alarms. When listing, the type NONE matches all alarms."""
        try:
            kind = api.AlarmType(request.alarm)
        except ValueError:
            raise V3Error(INVALID_ARGUMENT, f"there is no alarm {request.alarm}") from None
        alarms = []
        if request.action == api.AlarmAction.GET:
            await self.catch_up(request, call)
            self.server.node.probe_disks()
            # etcd sends this request through Raft, and `endpoint health` relies on that to test
            # writes, so fail if writes cannot commit.
            if self.server.reasons(COMMITS):
                if await until(self.server.hooks.check_full_disks):
                    raise V3Error(RESOURCE_EXHAUSTED, self.server.pending.full_disk_error().cause)
                raise V3Error(*TIMED_OUT)
            alarms = [
                api.AlarmMember(*alarm)
                for alarm in sorted(self.state.alarms)
                if kind in (api.AlarmType.NONE, alarm.kind)
            ]
        elif kind != api.AlarmType.NONE:
            command = SetAlarm(request.memberID, kind, request.action == api.AlarmAction.ACTIVATE)
            if command.is_active and len(self.state.alarms) >= MAX_ALARMS:
                raise V3Error(
                    RESOURCE_EXHAUSTED, f"{MAX_ALARMS} alarms are active; disarm them first"
                )
            if await self.apply(request, call, command):  # The alarm is or was active.
                alarms = [api.AlarmMember(request.memberID, kind)]
        return api.AlarmResponse(self.header(), alarms)

    async def defragment(self, request: api.DefragmentRequest, call: Call) -> Message:
        """Do nothing, because the store has no file to defragment."""
        await self.confirm_caller(request, call)
        return api.DefragmentResponse()

    async def compact(self, request: CompactionRequest, call: Call) -> Message:
        """Drop the history before a revision.

        `physical` is ignored, because old versions are always freed from memory.
        """
        await self.apply(request, call, Compact(request.revision))
        return CompactionResponse(header=self.header())

    async def hash(self, request: api.HashRequest, call: Call) -> Message:
        """Hash all keys. etcd also hashes the rest of its database file, which pyetcd lacks."""
        await self.confirm_caller(request, call)
        digest = await self._hash(request, call, self.store.revision)
        return api.HashResponse(self.header(), digest)

    async def hash_kv(self, request: api.HashKVRequest, call: Call) -> Message:
        """Hash the keys at a revision, where 0 means the current one."""
        await self.confirm_caller(request, call)
        # The store's revision can advance during hashing, and older clients assume that the hash is
        # for the revision in the header.
        current, store = self.store.revision, self.store
        store.check_revision(request.revision)
        compacted, revision = store.compact_revision, request.revision or current
        digest = await self._hash(request, call, revision)
        return api.HashKVResponse(self.header_at(current), digest, compacted, revision)

    async def _hash(self, request: Message, call: Call, revision: int) -> int:
        # Keep only the last digest, which covers all keys.
        digests = deque[int](maxlen=1)
        frozen = self.store.freeze()
        try:
            await self.in_steps(request, call, map(digests.append, hash_keys(frozen, revision)))
        finally:
            frozen.pin.release()
        return digests[0]

    async def downgrade(self, request: api.DowngradeRequest, call: Call) -> Message:
        """Reject downgrades, which pyetcd does not support. Cancelling one is a no-op."""
        await self.confirm_caller(request, call)
        if request.action == api.DowngradeAction.CANCEL:
            version = cluster_version(self.server.cluster)
            return api.DowngradeResponse(self.header(), major_minor(version))
        is_valid = re.fullmatch(_VERSION, request.version) is not None
        raise V3Error(*(_BAD_TARGET if is_valid else _BAD_VERSION))

    async def move_leader(self, request: api.MoveLeaderRequest, call: Call) -> Message:
        """Transfer leadership to another voting member. Must be called on the leader."""
        server = self.server
        if server.is_leader:
            await self.catch_up(request, call)
        if not server.is_leader:
            raise V3Error(*NOT_LEADER)
        transferee = server.cluster.members.get(request.targetID)
        if transferee is None or transferee.is_learner:
            raise V3Error(*BAD_TRANSFEREE)
        if not await until(partial(server.handover.move_leader, transferee.id)):
            raise V3Error(*TRANSFER_TIMED_OUT)
        return api.MoveLeaderResponse()
