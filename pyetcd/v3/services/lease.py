"""The service Lease. A lease expires at a point in cluster time, whatever member leads."""

import math
from collections.abc import Callable
from functools import partial
from itertools import chain
from operator import itemgetter
from typing import TypeAlias

from pyetcd.config import Config
from pyetcd.server.membership import MAX_EXACT_ID
from pyetcd.server.request_ids import RequestIds
from pyetcd.server.server import MemberServer
from pyetcd.server.waiting import PermissionsChanged, Result
from pyetcd.v3.errors import LEASE_EXISTS, LEASE_TTL_TOO_LARGE, V3Error
from pyetcd.v3.machine.commands import GrantLease, RenewLeases, RevokeLease
from pyetcd.v3.messages import Message, Parts
from pyetcd.v3.messages.lease import (
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseRevokeResponse,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)
from pyetcd.v3.messages.rpc import (
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    LeaseLeasesResponse,
    LeaseStatus,
)
from pyetcd.v3.services.guard import Guard
from pyetcd.v3.services.leader_check import LeaderCheck
from pyetcd.v3.services.quota import Quota
from pyetcd.v3.services.service import R, Service
from pyetcd.v3.store import Store
from pyetcd.v3.store.keys import PAGE_KEYS
from pyetcd.v3.store.leases import LEASE_BYTES, MAX_TTL, NANOSECONDS
from pyetcd.v3.store.ranges import PAGE_BYTES, sort_in_steps
from pyetcd.v3.transport.call import Call


class LeaseService(Service):
    """The methods of the service."""

    def __init__(
        self,
        server: MemberServer,
        store: Store,
        config: Config,
        guard: Guard,
        quota: Quota,
        leader_check: LeaderCheck,
    ) -> None:
        super().__init__(server, store, config, guard)
        self.quota = quota
        # As in etcd: one and a half election timeouts
        self._min_ttl = math.ceil(1.5 * config.election_milliseconds / 1000)
        self.leader_check = leader_check
        # The time makes it unlikely that an id is in use; otherwise the next one is tried.
        self._ids = RequestIds(server.member_id, server.wall_clock() // 1000)
        # The `host:port` of the last client that granted or renewed a lease through this member
        self.holders: dict[int, str] = {}
        # The renewals of this turn of the event loop
        self._renewals: list[Renewal] = []

    def grant(self, request: LeaseGrantRequest, call: Call) -> None:
        """Add a lease. Without an ID in the request, the member chooses one."""
        if request.TTL > MAX_TTL:
            raise V3Error(*LEASE_TTL_TOO_LARGE)
        if not self.quota.admit(LEASE_BYTES, call):
            return
        lease_id = request.ID or self._ids.next() & MAX_EXACT_ID
        ttl = max(request.TTL, self._min_ttl)

        def done(result: Result) -> None:
            error = self.refusal(result)
            is_taken = not request.ID and error is not None and error.message == LEASE_EXISTS[1]
            if error is None:
                self.note_holder(lease_id, call.remote_address)
                call.answer(LeaseGrantResponse(self.header(), lease_id, ttl))
            elif is_taken or isinstance(result, PermissionsChanged):
                self.guard.admit_now(request, call, self.grant, call.fail)
            else:
                call.fail(error)

        self.server.propose(GrantLease(lease_id, ttl), done, client=call)

    def revoke(self, request: LeaseRevokeRequest, call: Call) -> None:
        """Remove a lease and its keys."""
        command = RevokeLease(request.ID, self.guard.user_of(call))
        self.write(request, call, command, lambda _: LeaseRevokeResponse(self.header()))

    def time_to_live(self, request: LeaseTimeToLiveRequest, call: Call) -> None:
        """Return the remaining time of a lease, and its keys if requested."""
        self._read(request, call, self._time_to_live)

    def _time_to_live(self, request: LeaseTimeToLiveRequest) -> Message:
        lease = self.store.leases.get(request.ID)
        left = -1 if lease is None else lease.expiration - self.server.cluster_time()
        if lease is None or left < 0:
            # Also if it has expired and is revoked soon
            return LeaseTimeToLiveResponse(self.header(), request.ID, -1)
        keys = list(lease.keys) if request.keys else []
        # Less than the TTL from the start, as in etcd, whose clock has gone on since then.
        seconds = max(0, left - 1) // NANOSECONDS
        response = LeaseTimeToLiveResponse(self.header(), request.ID, seconds, lease.ttl)
        if len(keys) <= PAGE_KEYS and sum(map(len, keys)) <= PAGE_BYTES:
            response.keys = sorted(keys)
            return response
        pages = sort_in_steps(keys, key=lambda key: key, size_of=len)
        return Parts("keys", chain([response], map(_with_keys, pages)))

    def leases(self, request: LeaseLeasesRequest, call: Call) -> None:
        """List all leases, the one that expires first at the beginning."""
        self._read(request, call, self._leases)

    def _read(self, request: R, call: Call, respond: Callable[[R], Message]) -> None:
        """Read leases, which can have got keys since the first check of the permission."""

        def checked(request: R) -> Message:
            self.guard.check(request, call)
            return respond(request)

        self.read(request, call, checked)

    def _leases(self, _: LeaseLeasesRequest) -> Message:
        # A copy, so the steps can read it later.
        expirations = self.store.leases.expirations()
        pages = sort_in_steps(expirations.items(), key=itemgetter(1, 0), size_of=lambda _: 0)
        return Parts(
            "leases", chain([LeaseLeasesResponse(self.header())], map(_with_leases, pages))
        )

    def keep_alive(self, call: Call) -> "KeepAlive":
        """Renew the lease of each request of a stream."""
        return KeepAlive(self, call)

    def note_holder(self, lease: int, client: str) -> None:
        """Remember the client that keeps a lease."""
        self.holders[lease] = client
        leases = self.store.leases
        if len(self.holders) > 2 * len(leases) + 1000:
            self.holders = {id: it for id, it in self.holders.items() if leases.get(id)}

    def renew(self, renewal: "Renewal") -> None:
        """Renew a lease, together with all others that are renewed in this turn of the loop."""
        if not self._renewals:
            self.server.call_later(0, self._propose_renewals)
        self._renewals.append(renewal)

    def _propose_renewals(self) -> None:
        renewals, self._renewals = self._renewals, []
        command = RenewLeases(tuple([request.ID for _, request in renewals]))
        self.server.propose(command, partial(self._on_renewed, renewals))

    def _on_renewed(self, renewals: "list[Renewal]", result: Result) -> None:
        if isinstance(result, PermissionsChanged):
            for stream, request in renewals:
                stream.try_renewal(request)
            return
        error = self.refusal(result)
        if error is not None:
            for stream, _ in renewals:
                stream.fail(error)
            return
        header = self.header()
        for (stream, request), ttl in zip(renewals, result, strict=True):
            stream.answer(LeaseKeepAliveResponse(header, request.ID, ttl))


def _with_keys(keys: list[bytes] | None) -> LeaseTimeToLiveResponse | None:
    return None if keys is None else LeaseTimeToLiveResponse(keys=keys)


def _with_leases(expirations: list[tuple[int, int]] | None) -> LeaseLeasesResponse | None:
    if expirations is None:
        return None
    return LeaseLeasesResponse(leases=[LeaseStatus(id) for id, _ in expirations])


class KeepAlive:
    """A stream of renewals. It ends when the client has ended it and has all responses."""

    def __init__(self, service: LeaseService, call: Call) -> None:
        self._service = service
        self._call = call
        self._client = call.remote_address
        self._waiting = 0
        # Whether the client has sent all its requests
        self._is_ended = False
        self._is_open = True
        service.leader_check.add(call, self.fail)

    def on_message(self, request: LeaseKeepAliveRequest) -> None:
        self._waiting += 1
        self.try_renewal(request)

    def try_renewal(self, request: LeaseKeepAliveRequest) -> None:
        """Renew a lease if the client may change its keys; otherwise end the stream."""
        self._service.guard.admit(request, self._call, self._renew, self.fail)

    def _renew(self, request: LeaseKeepAliveRequest, _: Call) -> None:
        self._service.note_holder(request.ID, self._client)
        self._service.renew((self, request))

    def on_end(self) -> None:
        self._is_ended = True
        self._end_if_answered()

    def on_cancel(self) -> None:
        self._is_open = False
        self._service.leader_check.remove(self._call)

    def answer(self, response: LeaseKeepAliveResponse) -> None:
        """Send the response to one request."""
        self._waiting -= 1
        if self._is_open:
            self._call.send(response)
            self._end_if_answered()

    def fail(self, error: V3Error) -> None:
        """End the stream with an error, unless it has ended."""
        if self._is_open:
            self.on_cancel()
            self._call.fail(error)

    def _end_if_answered(self) -> None:
        if self._is_ended and not self._waiting:
            self.on_cancel()
            self._call.end()


# A request of a stream
Renewal: TypeAlias = tuple[KeepAlive, LeaseKeepAliveRequest]
