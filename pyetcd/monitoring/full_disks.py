"""Tells whether writes have stopped because of full disks, which leave reads unaffected.

Heartbeats tell a follower that writes have stopped, but not why. It therefore fetches the leader's
report.
"""

import logging
from collections.abc import Callable

from pyetcd.monitoring.cluster_health import observe_peer
from pyetcd.monitoring.shared_rounds import SharedRounds
from pyetcd.monitoring.tolerance import Members, is_quorum, observe_members
from pyetcd.server.cluster.peer_pages import Get
from pyetcd.server.server import MemberServer

log = logging.getLogger(__name__)


class FullDisks:
    def __init__(self, server: MemberServer, get: Get) -> None:
        self._server = server
        self._get = get
        self._rounds = SharedRounds(self._ask_leader)

    def check(self, done: Callable[[bool], None]) -> None:
        """Tell `done` whether some disks are full, and a quorum would work if they had space.

        Concurrent calls share one request to the leader.
        """

        def crashed(bug: Exception) -> None:
            log.error("cannot check the disks of the members", exc_info=bug)
            done(False)

        if self._server.is_leader:
            done(self._is_only_obstacle(observe_members(self._server)))
        else:
            self._rounds.join(done, crashed)

    def stop(self) -> None:
        self._rounds.stop()

    async def _ask_leader(self) -> bool:
        server = self._server
        leader = server.cluster.members.get(server.leader)
        if leader is None or not server.transport.is_connected(leader.id):
            return False
        report = (await observe_peer(server, self._get, leader)).report
        if report is None:
            return False
        disks = set(report.full), set(report.stalled), set(report.lagging)
        return self._is_only_obstacle(Members(report.reached, *disks, report.relays))

    def _is_only_obstacle(self, members: Members) -> bool:
        voters = {member.id for member in self._server.cluster.in_order() if not member.is_learner}
        full = voters & members.full & members.responsive
        return bool(full) and is_quorum(voters, full | members.working)
