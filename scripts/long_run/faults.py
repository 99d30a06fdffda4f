"""The faults of the long run. Each lasts for the duration of a `with` block.

The first member is paused and isolated, but never restarted, because that would hide its leaks.
"""

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from scripts.harness.processes import Member
from scripts.long_run.cluster import NODES, Cluster
from scripts.soak.switch import CUT


@asynccontextmanager
async def kill_one(cluster: Cluster, leader: Member) -> AsyncIterator[None]:
    victim = _restartable(cluster, leader)
    await asyncio.to_thread(victim.kill)
    yield
    victim.start()


@asynccontextmanager
async def terminate_one(cluster: Cluster, leader: Member) -> AsyncIterator[None]:
    victim = _restartable(cluster, leader)
    await asyncio.to_thread(victim.terminate)
    yield
    victim.start()


@asynccontextmanager
async def kill_two(cluster: Cluster, _leader: Member) -> AsyncIterator[None]:
    for victim in cluster.members[1:]:
        victim.kill()
    yield
    for victim in cluster.members[1:]:
        victim.start()


@asynccontextmanager
async def lose_disk(cluster: Cluster, _leader: Member) -> AsyncIterator[None]:
    """Always the last member's, so that the second shows whether crashes leave files behind."""
    victim = cluster.members[-1]
    await asyncio.to_thread(victim.kill)
    shutil.rmtree(victim.data_dir)
    yield
    victim.start()


@asynccontextmanager
async def pause_leader(_cluster: Cluster, leader: Member) -> AsyncIterator[None]:
    leader.stop()
    yield
    leader.cont()


@asynccontextmanager
async def isolate_leader(cluster: Cluster, leader: Member) -> AsyncIterator[None]:
    """Cut the leader off from the other members, while clients can still reach it."""
    node = NODES[cluster.members.index(leader)]
    cluster.network.set([node], list(NODES), CUT)
    cluster.network.set(list(NODES), [node], CUT)
    cluster.network.apply()
    yield
    cluster.network.heal()


def _restartable(cluster: Cluster, leader: Member) -> Member:
    return cluster.members[1] if leader is cluster.members[0] else leader


FAULTS: Final = (pause_leader, kill_one, lose_disk, isolate_leader, terminate_one, kill_two)
