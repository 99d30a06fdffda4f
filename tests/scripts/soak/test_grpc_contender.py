"""The gRPC caller records which keys its `Unlock` was bound to delete."""

import asyncio
import random
from types import SimpleNamespace

import pytest

from pyetcd.protocol.v3_errors import V3Error
from scripts.soak.coordination import checks
from scripts.soak.coordination.checks import Hold
from scripts.soak.coordination.grpc_contender import GrpcContender
from scripts.soak.coordination.stage import Stage

BEFORE_UNLOCK = 7
AFTER_UNLOCK = 9


@pytest.mark.asyncio
@pytest.mark.parametrize(("created", "reported"), [(BEFORE_UNLOCK, 1), (BEFORE_UNLOCK + 1, 0)])
async def test_only_a_key_that_is_older_than_the_unlock_request_must_be_gone(created, reported):
    async def call(method, _request, _seconds):
        if method == "Lease.LeaseGrant":
            return SimpleNamespace(ID=1)
        if method in ("Lock.Lock", "Election.Campaign"):
            stage.records.holds.append(Hold("other", b"other", BEFORE_UNLOCK))
            raise V3Error(4, "deadline exceeded")
        if method == "Lock.Unlock":
            stage.records.holds.append(Hold("other", b"other", AFTER_UNLOCK))
            stage.stopping.set()
        return SimpleNamespace(header=SimpleNamespace(revision=AFTER_UNLOCK))

    channels = SimpleNamespace(choose=lambda: SimpleNamespace(call=call))
    stage = Stage([], None, channels, "", random.Random(1), asyncio.Event())
    await GrpcContender(stage, reuses_leases=True).run()
    (key,) = stage.records.unlocked
    assert len(checks.leftovers({key: created}, stage.records.unlocked)) == reported
