"""The LeaseKeepAlive method, which is on the hot path.

A renewal is a log entry, so it cannot commit while the disks stall. Its client would then give up a
lease that is in no danger, since cluster time stands still too. A renewal that is late therefore
gets an early response, with the time that the lease has left even if the renewal never commits.
"""

import math
from functools import partial
from typing import Final, TypeAlias

from pyetcd.protocol.messages.rpc import (
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
)
from pyetcd.protocol.v2_errors import EtcdError, NotSent
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.server.requests.waiters import PermissionsChanged, Result
from pyetcd.server.serving import NO_LEADER
from pyetcd.v3.machine.commands import RenewLeases
from pyetcd.v3.services.leader_check import is_own_client, needs_leader
from pyetcd.v3.services.renewal_delay import (
    RecentResponses,
    delay_seconds,
    is_known_library,
    is_marked,
)
from pyetcd.v3.services.service import Context, Service
from pyetcd.v3.store.leases import NANOSECONDS
from pyetcd.v3.transport.call import Call, charge

# The bytes charged to the client's budget for each pending renewal, in a shared command or its own
RENEWAL_BYTES: Final = 200
_LONE_RENEWAL_BYTES: Final = 2500
# How long a renewal may wait for its commit before it is late
LATE_SECONDS: Final = 0.5
# The part of its TTL that a lease must have left for an early response. Some clients take any
# response for a whole TTL, and are better served by an error than by a moment more.
USEFUL_PART: Final = 1 / 3
# The time that a lease must have left when its stream is closed, so that its client can still renew
# it on another member
FAILOVER_SECONDS: Final = 4


class _Batch:
    """The renewals in one command."""

    __slots__ = ("is_late", "late_at", "renewals")

    def __init__(self, renewals: list[Renewal], late_at: float) -> None:
        # The renewals that have had no response yet, by their position in the command
        self.renewals = dict(enumerate(renewals))
        self.late_at = late_at
        self.is_late = False


class KeepAliveService(Service):
    """Batches the renewals of all streams into one command, which leaves when the first is due."""

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        # For each lease, the user and `host:port` of the last client that granted or renewed it
        # through this member, and the resulting expiration time
        self.holders: dict[int, tuple[str, str, int]] = {}
        # The renewals that have not been proposed yet, and when they will be
        self._renewals: list[Renewal] = []
        self._due_at = math.inf
        self.recent = RecentResponses()
        # The batches that are waiting for their results, as an ordered set
        self._batches: dict[_Batch, None] = {}
        self._is_timer_set = False

    def keep_alive(self, call: Call) -> KeepAlive:
        return KeepAlive(self, call)

    def note_holder(self, lease_id: int, user: str, address: str) -> None:
        """Remember the client that has just granted or renewed a lease."""
        leases = self.store.leases
        lease = leases.get(lease_id)
        if lease is not None:
            self.holders[lease_id] = user, address, lease.expiration
        if len(self.holders) > 2 * len(leases) + 1000:
            self.holders = {id: holder for id, holder in self.holders.items() if leases.get(id)}

    def renew(self, renewal: Renewal, call: Call, *, may_wait: bool) -> None:
        if call.is_patient:
            # A shared command would be rejected early for the sake of the other clients.
            self._propose([renewal], call)
            return
        self._renewals.append(renewal)
        lease = self.store.leases.get(renewal[1].ID) if may_wait else None
        if lease is None:
            self.propose_within(0.0)
        else:
            seconds_left = (lease.expiration - self.server.cluster_time()) / NANOSECONDS
            self.propose_within(delay_seconds(lease.ttl, seconds_left))

    def propose_within(self, seconds: float) -> None:
        """Make sure that the collected renewals wait no longer than this."""
        due_at = self.server.loop_time() + seconds if seconds else -math.inf
        if self._renewals and due_at < self._due_at:
            self._due_at = due_at
            self.server.call_later(seconds, partial(self._propose_collected, due_at))

    def _propose_collected(self, due_at: float) -> None:
        if due_at != self._due_at:
            return  # An earlier timer has replaced this one.
        renewals, self._renewals, self._due_at = self._renewals, [], math.inf
        if self.guard.auth.enabled:
            renewals = [
                (stream, request) for stream, request in renewals if stream.readmit(request)
            ]
        if renewals:
            self._propose(renewals, None)

    def _propose(self, renewals: list[Renewal], call: Call | None) -> None:
        command = RenewLeases(tuple([request.ID for _, request in renewals]))
        batch = _Batch(renewals, self.server.loop_time() + LATE_SECONDS)
        self._batches[batch] = None
        self.server.propose(command, self.server.timed(partial(self._on_renewed, batch)), 0, call)
        if next(iter(self._batches)).is_late:
            self._on_late(batch)  # It is queued behind a late one, so there is no point in waiting.
        elif not self._is_timer_set:
            self._find_late()

    def _find_late(self) -> None:
        """Handle the batches that have become late, and set a timer for the next one."""
        now = self.server.loop_time()
        self._is_timer_set = False
        for batch in self._batches:
            if batch.is_late:
                continue
            if batch.late_at > now:
                self._is_timer_set = True
                self.server.call_later(batch.late_at - now, self._find_late)
                return
            self._on_late(batch)

    def _on_late(self, batch: _Batch) -> None:
        batch.is_late = True
        self.server.read_index(partial(self._respond_early, batch))

    def _respond_early(self, batch: _Batch, refused: EtcdError | None) -> None:
        latest = self.server.node.core.latest_cluster_time()
        if refused is not None or latest is None:
            return
        header = self.header()
        for position, (stream, request) in list(batch.renewals.items()):
            lease = self.store.leases.get(request.ID)
            if lease is not None and stream.may_renew(request):
                seconds = (lease.expiration - latest) // NANOSECONDS
                if seconds >= lease.ttl * USEFUL_PART:
                    del batch.renewals[position]
                    stream.answer(LeaseKeepAliveResponse(header, request.ID, seconds))

    def _on_renewed(self, batch: _Batch, result: Result, late_seconds: int) -> None:
        self._batches.pop(batch, None)
        renewals, batch.renewals = batch.renewals, {}
        if isinstance(result, PermissionsChanged):
            for stream, request in renewals.values():
                stream.try_renewal(request)
            return
        error = self.refusal(result)
        if error is not None:
            streams = dict.fromkeys([stream for stream, _ in renewals.values()])
            for stream in streams:
                if not isinstance(result, NotSent) or stream.must_fail_over():
                    stream.fail(error)
            for stream, request in renewals.values():
                if stream.is_open:
                    stream.try_renewal(request)
            return
        header = self.header()
        for position, (stream, request) in renewals.items():
            ttl = result[position]
            if ttl and late_seconds:
                # A TTL of 0 means that the lease is gone.
                ttl = max(ttl - late_seconds, 1) if self.store.leases.get(request.ID) else 0
            stream.answer(LeaseKeepAliveResponse(header, request.ID, ttl))


class KeepAlive:
    """A stream of renewals.

    The stream closes once the client has half-closed it and every response has been sent.
    """

    def __init__(self, service: KeepAliveService, call: Call) -> None:
        self._service = service
        self._call = call
        self._user = service.guard.sender_of(call)
        self._address = call.remote_address
        # The current and the peak number of pending renewals. The client is charged for the peak.
        self._waiting = 0
        self._most_waiting = 0
        # The IDs of the leases that are waiting for a response, as a set
        self._leases: dict[int, None] = {}
        # Whether the client has sent all its requests
        self._is_ended = False
        self.is_open = True
        # Whether the next renewal can be a background renewal
        self._is_background = is_marked(call)
        self._is_library = not self._is_background and is_known_library(call)
        service.leader_check.add(call, self.fail, self.must_fail_over)

    def must_fail_over(self) -> bool:
        """Return whether the pending renewals are better off on another member than waiting here.

        Closing a stream that requires a leader can end all sessions of its client. Such a stream
        therefore waits for a leader as long as a watch does, if its leases have time for that.
        """
        server, leases = self._service.server, self._service.store.leases
        has_sessions = needs_leader(self._call) and not is_own_client(self._call)
        if not has_sessions or self._is_ended or not server.reasons((NO_LEADER,)):
            return self._waiting > 0
        needed = server.cluster_time_elsewhere() + FAILOVER_SECONDS * NANOSECONDS
        for lease_id in self._leases:
            lease = leases.get(lease_id)
            # An unknown lease may have been granted since this member was cut off.
            if lease is None or lease.expiration < needed:
                return True
        return False

    def on_message(self, request: LeaseKeepAliveRequest) -> None:
        self._waiting += 1
        self._leases[request.ID] = None
        if self._waiting > self._most_waiting:
            self._most_waiting = self._waiting
            charge(self._call, _LONE_RENEWAL_BYTES if self._call.is_patient else RENEWAL_BYTES)
        self.try_renewal(request)

    def try_renewal(self, request: LeaseKeepAliveRequest) -> None:
        """Renew a lease if the client may write the attached keys. Otherwise, fail the stream."""
        self._service.guard.admit(request, self._call, self._renew, self.fail)

    def may_renew(self, request: LeaseKeepAliveRequest) -> bool:
        return self._service.guard.permits(request, self._call)

    def readmit(self, request: LeaseKeepAliveRequest) -> bool:
        """Return whether a renewal is still permitted after its delay. If not, reject it."""
        if not self._is_background or self.may_renew(request):
            return True
        if self.is_open:
            self.try_renewal(request)
        return False

    def _renew(self, request: LeaseKeepAliveRequest, call: Call) -> None:
        service = self._service
        is_reaction = self._is_library and service.recent.has(
            self._address, service.server.loop_time()
        )
        service.renew((self, request), call, may_wait=self._is_background and not is_reaction)

    def on_end(self) -> None:
        self._is_ended = True
        self._end_if_answered()

    def on_cancel(self) -> None:
        self.is_open = False
        self._service.leader_check.remove(self._call)
        if self._waiting:
            # A delay would now only prolong the lease of a client that may have crashed.
            self._service.propose_within(0.0)

    def answer(self, response: LeaseKeepAliveResponse) -> None:
        self._waiting -= 1
        self._leases.pop(response.ID, None)
        if self._is_library:
            self._is_background = True
            self._service.recent.add(self._address, self._service.server.loop_time())
        self._service.note_holder(response.ID, self._user, self._address)
        if self.is_open:
            self._call.send(response)
            self._end_if_answered()

    def fail(self, error: V3Error) -> None:
        if self.is_open:
            self.on_cancel()
            self._call.fail(error)

    def _end_if_answered(self) -> None:
        if self._is_ended and not self._waiting:
            self.on_cancel()
            self._call.end()


# A renewal request and the stream that it arrived on
Renewal: TypeAlias = tuple[KeepAlive, LeaseKeepAliveRequest]
