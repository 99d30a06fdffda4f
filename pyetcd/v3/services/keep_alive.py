"""The LeaseKeepAlive method, which is on the hot path."""

from functools import partial
from typing import Final, TypeAlias

from pyetcd.protocol.messages.rpc import (
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
)
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.server.requests.waiters import PermissionsChanged, Result
from pyetcd.v3.machine.commands import RenewLeases
from pyetcd.v3.services.service import Context, Service
from pyetcd.v3.transport.call import Call, charge

# The bytes charged to the client's budget for each pending renewal
RENEWAL_BYTES: Final = 200


class KeepAliveService(Service):
    """Batches the renewals of all streams into one command per event-loop iteration."""

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        # For each lease, the user and `host:port` of the last client that granted or renewed it
        # through this member, and the resulting expiration time
        self.holders: dict[int, tuple[str, str, int]] = {}
        # The renewals that have not been proposed yet
        self._renewals: list[Renewal] = []

    def keep_alive(self, call: Call) -> "KeepAlive":
        return KeepAlive(self, call)

    def note_holder(self, lease_id: int, user: str, address: str) -> None:
        """Remember the client that has just granted or renewed a lease."""
        leases = self.store.leases
        lease = leases.get(lease_id)
        if lease is not None:
            self.holders[lease_id] = user, address, lease.expiration
        if len(self.holders) > 2 * len(leases) + 1000:
            self.holders = {id: holder for id, holder in self.holders.items() if leases.get(id)}

    def renew(self, renewal: "Renewal") -> None:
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
        # Whether the client has sent all its requests
        self._is_ended = False
        self._is_open = True
        service.leader_check.add(call, self.fail)

    def on_message(self, request: LeaseKeepAliveRequest) -> None:
        self._waiting += 1
        if self._waiting > self._most_waiting:
            self._most_waiting = self._waiting
            charge(self._call, RENEWAL_BYTES)
        self.try_renewal(request)

    def try_renewal(self, request: LeaseKeepAliveRequest) -> None:
        """Renew a lease if the client may write the attached keys. Otherwise, fail the stream."""
        self._service.guard.admit(request, self._call, self._renew, self.fail)

    def _renew(self, request: LeaseKeepAliveRequest, _: Call) -> None:
        self._service.renew((self, request))

    def on_end(self) -> None:
        self._is_ended = True
        self._end_if_answered()

    def on_cancel(self) -> None:
        self._is_open = False
        self._service.leader_check.remove(self._call)

    def answer(self, response: LeaseKeepAliveResponse) -> None:
        self._waiting -= 1
        self._service.note_holder(response.ID, self._user, self._address)
        if self._is_open:
            self._call.send(response)
            self._end_if_answered()

    def fail(self, error: V3Error) -> None:
        if self._is_open:
            self.on_cancel()
            self._call.fail(error)

    def _end_if_answered(self) -> None:
        if self._is_ended and not self._waiting:
            self.on_cancel()
            self._call.end()


# A renewal request and the stream that it arrived on
Renewal: TypeAlias = tuple[KeepAlive, LeaseKeepAliveRequest]
