"""Faults: members are removed, replaced and added, and lose their disks."""

import asyncio
import shutil
import time
from dataclasses import replace
from functools import partial
from typing import Final

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.cluster import MemberAddRequest, MemberPromoteRequest
from pyetcd.protocol.messages.rpc import PutRequest, RangeRequest
from pyetcd.protocol.v3_errors import PERMISSION_REFUSED, USER_NAME_EMPTY, V3Error
from pyetcd.server.cluster.membership import NotLearner
from raft.sim.clock import Clock
from scripts.harness.credentials import Credentials
from scripts.soak.faults import Fault, Scene
from scripts.soak.grpc_channel import GrpcChannel
from scripts.soak.members import Member

INTRUSIONS: Final[dict[str, Message]] = {
    "KV.Range": RangeRequest(b"a", b"z", serializable=True),
    "KV.Put": PutRequest(b"intruder", b"1"),
}


async def remove_leader(scene: Scene) -> None:
    """Replace the leader by a new member."""
    leader = await scene.cluster.leader()
    scene.note(f"remove the leader {leader.name}")
    await scene.cluster.replace(leader)


async def replace_each(scene: Scene) -> None:
    """Replace all members by new ones, one at a time."""
    for member in scene.cluster.members:
        scene.note(f"replace {member.name}")
        await scene.cluster.replace(member)
        await scene.cluster.recover()


async def join(scene: Scene) -> None:
    """Add a learner and promote it, replace another member by a new voter, and remove the first.

    They must refuse strangers from their first moment on.
    """
    cluster, guest = scene.cluster, scene.cluster.guest
    leaver, stranger = scene.choose(), cluster.stranger
    intruders = [
        asyncio.create_task(_intrude(scene, member, stranger)) for member in (guest, leaver)
    ]
    try:
        await guest.renew()
        scene.note(f"{guest.name} joins as a learner")
        await _add_learner(scene, guest)
        await cluster.start_added(guest)
        if cluster.deployment:
            # With the settings of `pyetcd init`, a learner takes a new ID and promotes itself.
            await cluster.until(partial(cluster.votes, guest), f"{guest.name} to vote")
        else:
            await _promote(scene, guest)
        scene.note(f"{leaver.name} is replaced by a new voter")
        await cluster.replace(leaver)
        await cluster.recover()
        await cluster.until(lambda: cluster.serves(guest), f"{guest.name} to accept writes")
        scene.note(f"remove {guest.name}")
        await cluster.remove(guest)
    finally:
        for task in intruders:
            task.cancel()
        await asyncio.gather(*intruders, return_exceptions=True)
        await asyncio.to_thread(guest.process.close)


async def _add_learner(scene: Scene, member: Member) -> None:
    request = MemberAddRequest([member.process.peer_url], isLearner=True)

    async def is_added() -> bool:
        try:
            await scene.v3.channels.choose().call("Cluster.MemberAdd", request)
        except V3Error:
            pass  # it may be added all the same
        return member.process.peer_url in await scene.cluster.ids()

    await scene.cluster.until(is_added, f"{member.name} to be added")


async def _promote(scene: Scene, member: Member) -> None:
    request = MemberPromoteRequest(int((await scene.cluster.ids())[member.process.peer_url], 16))

    async def is_promoted() -> bool:
        try:
            await scene.v3.channels.choose().call("Cluster.MemberPromote", request)
        except V3Error as error:
            # Then an earlier attempt was successful.
            return str(error.args[1]) == NotLearner.message
        return True

    await scene.cluster.until(is_promoted, f"{member.name} to be promoted")


async def _intrude(scene: Scene, member: Member, stranger: Credentials | None) -> None:
    """Send requests without a password, until cancelled."""
    channel, refused = GrpcChannel(Clock(), replace(member.endpoint, credentials=stranger), []), 0
    refusal = PERMISSION_REFUSED if stranger else USER_NAME_EMPTY
    try:
        while True:
            for name, request in INTRUSIONS.items():
                try:
                    answer = await channel.call(name, request, seconds=0.5)
                except V3Error as error:
                    refused += error.args == refusal
                    continue
                scene.problems.append(f"{member.name} answers without a password: {answer}")
                return
            await asyncio.sleep(0.02)
    finally:
        scene.note(f"{member.name} has refused {refused} requests without a password")
        if not refused:
            scene.problems.append(f"{member.name} never responded to a stranger with {refusal}")
        await channel.close()


async def lose_each(scene: Scene) -> None:
    """Delete the data of one member after the other, in random order.

    They come back with `-initial-cluster-state auto`.
    """
    cluster = scene.cluster
    for member in scene.random.sample(cluster.members, len(cluster.members)):
        await asyncio.to_thread(member.process.kill)
        shutil.rmtree(member.process.data_dir)
        cluster.configure(member, cluster.members, "auto")
        began = time.monotonic()
        member.process.start()
        await cluster.until(partial(cluster.votes, member), f"{member.name} to vote again")
        seconds = time.monotonic() - began
        scene.note(f"{member.name} has lost its disk, and votes again after {seconds:.1f} s")


FAULTS: Final = (
    Fault("remove the leader", remove_leader),
    Fault("replace each member", replace_each),
    Fault("join under load", join),
    Fault("lost disks", lose_each),
)
