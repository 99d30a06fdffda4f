"""gRPC's standard health service. Load balancers use it to find members that can serve clients."""

from functools import partial
from typing import Final

from pyetcd.protocol.messages.health import HealthCheckRequest, HealthCheckResponse, ServingStatus
from pyetcd.protocol.v3_errors import UNKNOWN_SERVICE, V3Error
from pyetcd.server.server import MemberServer
from pyetcd.server.serving import GRPC_HEALTH
from pyetcd.v3.services.leader_check import LeaderCheck
from pyetcd.v3.transport.call import Call

CHECK_SECONDS: Final = 1.0


class HealthService:
    """Reports a member as healthy once it has caught up after startup.

    As in etcd, a member stays healthy without a leader. Otherwise, liveness probes would restart
    every member when the cluster loses quorum.
    """

    def __init__(self, server: MemberServer, leader_check: LeaderCheck) -> None:
        self._server = server
        self._leader_check = leader_check
        # The last status sent to each watcher. There can be thousands, so they share one timer.
        self._sent: dict[Call, ServingStatus] = {}
        self._has_timer = False

    async def check(self, request: HealthCheckRequest, call: Call) -> HealthCheckResponse:
        if request.service:
            raise V3Error(*UNKNOWN_SERVICE)
        return HealthCheckResponse(self.status())

    def watch(self, request: HealthCheckRequest, call: Call) -> None:
        """Send the current status, and then each change."""
        self._leader_check.add(call, partial(self._fail, call))
        call.on_cancel(partial(self._forget, call))
        if request.service:
            call.send(HealthCheckResponse(ServingStatus.SERVICE_UNKNOWN))
            return
        self._send(call, self.status())
        self._schedule()

    def status(self) -> ServingStatus:
        reasons = self._server.reasons(GRPC_HEALTH)
        return ServingStatus.NOT_SERVING if reasons else ServingStatus.SERVING

    def _send(self, call: Call, status: ServingStatus) -> None:
        self._sent[call] = status
        call.send(HealthCheckResponse(status))

    def _forget(self, call: Call) -> None:
        self._sent.pop(call, None)
        self._leader_check.remove(call)

    def _fail(self, call: Call, error: V3Error) -> None:
        self._forget(call)
        call.fail(error)

    def _schedule(self) -> None:
        if self._sent and not self._has_timer:
            self._has_timer = True
            self._server.call_later(CHECK_SECONDS, self._send_changes)

    def _send_changes(self) -> None:
        self._has_timer = False
        status = self.status()
        for call in [call for call, sent in self._sent.items() if sent != status]:
            self._send(call, status)
        self._schedule()
