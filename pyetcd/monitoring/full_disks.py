"""Tells whether writes have stopped because of full disks, which leave reads unaffected.

Heartbeats tell a follower that writes have stopped, but not why. It therefore fetches the leader's
report, which earlier releases also serve.
"""

import asyncio
from collections.abc import Callable

from pyetcd.bootstrap.remote import Get
from pyetcd.monitoring.cluster_health import PAUSE_SECONDS, observe_peer
from pyetcd.monitoring.tolerance import Members, failure_tolerance, observe_members
from pyetcd.server.server import MemberServer


class FullDisks:
    def __init__(self, server: MemberServer, get: Get) -> None:
        self._server = server
        self._get = get
        self._waiting: list[Callable[[bool], None]] = []
        self._task: asyncio.Task[None] | None = None

    def check(self, done: Callable[[bool], None]) -> None:
        """Tell `done` whether some disks are full, and a quorum would work if they had space.

        Concurrent calls share one request to the leader.
        """
        if self._server.is_leader:
            done(self._is_only_obstacle(observe_members(self._server)))
            return
        self._waiting.append(done)
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._serve())

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def _serve(self) -> None:
        while self._waiting:
            members = await self._ask_leader()
            waiting, self._waiting = self._waiting, []
            result = members is not None and self._is_only_obstacle(members)
            for done in waiting:
                asyncio.get_running_loop().call_soon(done, result)
            await asyncio.sleep(PAUSE_SECONDS)

    async def _ask_leader(self) -> Members | None:
        """Return the leader's view of the members, or None if it is unavailable."""
        server = self._server
        leader = server.cluster.members.get(server.leader)
        if leader is None or not server.transport.is_connected(leader.id):
            return None
        report = (await observe_peer(server, self._get, leader)).report
        if report is None:
            return None
        return Members(
            set(report.responsive), set(report.full), set(report.stalled), set(report.lagging)
        )

    def _is_only_obstacle(self, members: Members) -> bool:
        voters = {member.id for member in self._server.cluster.in_order() if not member.is_learner}
        full = voters & members.full & members.responsive
        able = full | (voters & members.working)
        return bool(full) and failure_tolerance(len(voters), len(able)) >= 0
