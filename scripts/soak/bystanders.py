"""Clients that must notice nothing of a fault: small requests, a lease, and a leadership."""

import asyncio
import time
from typing import Any, Final

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.election import CampaignRequest, LeaderRequest
from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.messages.maintenance import StatusRequest
from pyetcd.protocol.messages.rpc import LeaseKeepAliveRequest, PutRequest
from pyetcd.protocol.v3_errors import V3Error
from scripts.soak.faults import Scene
from scripts.soak.grpc_channel import GrpcChannel

# Enough for a busy machine. A member that is late by half a second causes an election.
TTL_SECONDS: Final = 10
CALL_SECONDS: Final = 10.0
PAUSE_SECONDS: Final = 0.1


class Bystanders:
    """Clients of all members, which run during the `async with` block.

    They report refused and unanswered requests, a lost leadership, and elections of Raft.
    """

    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self._channels = scene.v3.channels
        self._election = scene.root.encode() + b"/bystander"
        self._is_over = False
        self._longest = 0.0

    async def __aenter__(self) -> None:
        retry = self._channels.retry
        lease = (await retry("Lease.LeaseGrant", LeaseGrantRequest(TTL_SECONDS))).ID
        campaign = CampaignRequest(self._election, lease, b"1")
        self._elected = (await retry("Election.Campaign", campaign)).leader
        self._terms = await self._read_terms()
        self._tasks = [asyncio.create_task(self._renew(lease))]
        self._tasks += [asyncio.create_task(self._put(channel)) for channel in self._channels.all]

    async def __aexit__(self, *_: object) -> None:
        self._is_over = True
        await asyncio.gather(*self._tasks)
        self._scene.note(f"small requests took up to {self._longest:.2f} s")
        terms = await self._read_terms()
        if terms != self._terms:
            self._scene.problems.append(f"the terms {self._terms} became {terms}")
        request = LeaderRequest(self._election)
        leader = await self._channels.retry("Election.Leader", request)
        if leader.kv.key != self._elected.key:
            self._scene.problems.append(f"{self._elected.key!r} has lost its leadership")

    async def _read_terms(self) -> list[int]:
        """Return Raft's term on each member."""
        channels = self._channels.all
        answers = [
            await channel.call("Maintenance.Status", StatusRequest()) for channel in channels
        ]
        return [answer.raftTerm for answer in answers]

    async def _renew(self, lease: int) -> None:
        while not self._is_over:
            request = LeaseKeepAliveRequest(lease)
            answer = await self._ask(self._channels.choose(), "Lease.LeaseKeepAlive", request)
            if answer is not None and not answer.TTL:
                self._scene.problems.append("a lease has expired in spite of its renewals")
                return

    async def _put(self, channel: GrpcChannel) -> None:
        while not self._is_over:
            value = b"%d" % time.monotonic_ns()
            await self._ask(channel, "KV.Put", PutRequest(self._election + b"-put", value))

    async def _ask(self, channel: GrpcChannel, name: str, request: Message) -> Any:
        asked = time.monotonic()
        try:
            answer = await channel.call(name, request, CALL_SECONDS)
        except V3Error as error:
            self._scene.problems.append(f"{name} fails: {error}")
            answer = None
        self._longest = max(self._longest, time.monotonic() - asked)
        await asyncio.sleep(PAUSE_SECONDS)
        return answer
