"""A program that calls the Lock and Election services with short deadlines, and retries."""

import asyncio
from contextlib import suppress
from typing import Any, Final

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.election import CampaignRequest, LeaderKey, ResignRequest
from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseRevokeRequest
from pyetcd.protocol.messages.lock import LockRequest, UnlockRequest
from pyetcd.protocol.messages.rpc import (
    Compare,
    CompareResult,
    CompareTarget,
    PutRequest,
    RequestOp,
    TxnRequest,
)
from pyetcd.protocol.v3_errors import LEASE_NOT_FOUND, V3Error
from scripts.soak.coordination.checks import Hold
from scripts.soak.coordination.stage import (
    HOLD_SECONDS,
    LONG_TTL_SECONDS,
    THINK_SECONDS,
    Stage,
    patience,
)

MOST_CALLS: Final = 5
# Each retry has a deadline that is this many times longer.
BACKOFF: Final = 3
MOST_DEADLINE_SECONDS: Final = 2.0


class GrpcContender:
    """Sends each call to a random member."""

    def __init__(self, stage: Stage, *, reuses_leases: bool) -> None:
        """Unless `reuses_leases` is true, the lease is revoked after every call."""
        self._stage = stage
        self._reuses_leases = reuses_leases
        self._lease = 0

    async def run(self) -> None:
        """Run until the round stops."""
        stage = self._stage
        while not stage.stopping.is_set():
            await stage.pause(THINK_SECONDS / 2)
            name = stage.random.choice(stage.locks).encode()
            if not self._lease:
                grant = LeaseGrantRequest(LONG_TTL_SECONDS)
                self._lease = (await self._insist("Lease.LeaseGrant", grant)).ID
            won = await self._acquire(name, stage.random.choice(("Lock", "Campaign")))
            if won is not None:
                await self._write(won)
                await stage.pause(HOLD_SECONDS)
                await self._write(won)
            await self._clean_up(name, won)

    async def _acquire(self, name: bytes, method: str) -> LeaderKey | None:
        """Return the key that was won, whose `rev` is 0 for a lock, or None after giving up."""
        stage = self._stage
        seconds = patience(stage.random)
        for _ in range(stage.random.randint(1, MOST_CALLS) if self._reuses_leases else 1):
            call = stage.channels.choose().call
            try:
                if method == "Lock":
                    locked = await call("Lock.Lock", LockRequest(name, self._lease), seconds)
                    return LeaderKey(name, locked.key)
                request = CampaignRequest(name, self._lease, b"")
                leader: LeaderKey = (await call("Election.Campaign", request, seconds)).leader
                return leader
            except V3Error:
                stage.records.abandoned += 1
                seconds = min(seconds * BACKOFF, MOST_DEADLINE_SECONDS)
            if stage.stopping.is_set():
                break
        return None

    async def _write(self, won: LeaderKey) -> None:
        stage = self._stage
        result = CompareResult.EQUAL if won.rev else CompareResult.GREATER
        fence = Compare(result, CompareTarget.CREATE, won.key, create_revision=won.rev)
        put = [RequestOp(request_put=PutRequest(stage.fenced_key.encode(), b"", self._lease))]
        with suppress(V3Error):
            response = await stage.channels.choose().call("KV.Txn", TxnRequest([fence], put, put))
            client = "gRPC Campaign" if won.rev else "gRPC Lock"
            hold = Hold(client, won.key, response.header.revision, response.succeeded)
            stage.records.holds.append(hold)

    async def _clean_up(self, name: bytes, won: LeaderKey | None) -> None:
        """Release the lock or leave its queue, either by deleting the key or with the lease."""
        stage = self._stage
        # The response's revision may be that of a late write, which the deletion could not see.
        committed = stage.records.holds[-1].revision if stage.records.holds else 0
        if not self._reuses_leases or stage.random.random() < 0.2:
            await self._insist("Lease.LeaseRevoke", LeaseRevokeRequest(self._lease))
            self._lease = 0
        elif won is not None and won.rev:
            await self._insist("Election.Resign", ResignRequest(won))
            stage.records.unlocked[won.key] = max(committed, won.rev)
        else:
            key = b"%b/%x" % (name, self._lease)
            await self._insist("Lock.Unlock", UnlockRequest(key))
            stage.records.unlocked[key] = committed
            if won is None:
                # The lease stays alive but unused, so no later call can hide a leftover key.
                self._lease = 0

    async def _insist(self, method: str, request: Message) -> Any:
        """Retry a call, with short deadlines, until it succeeds or its lease is gone."""
        while True:
            try:
                channel = self._stage.channels.choose()
                return await channel.call(method, request, patience(self._stage.random))
            except V3Error as error:
                if error.args == LEASE_NOT_FOUND:
                    return None
                await asyncio.sleep(0.02)
