"""Faults: killed, terminated and paused processes."""

import asyncio
from functools import partial
from itertools import count
from typing import Final

from scripts.harness.processes import key_path
from scripts.soak.endpoints import Endpoint
from scripts.soak.faults import Fault, Scene
from scripts.soak.http import Http, NoAnswer
from scripts.soak.members import Member
from scripts.soak.switch import Link
from scripts.soak.verdicts import check_verdict

# More than the entries that a member keeps before its snapshot, plus one snapshot interval.
BULK_ENTRIES: Final = 6_500
BULK_WRITERS: Final = 24
# Large enough to cause a snapshot, even if the last one has the large values of full disks.
BULK_VALUE: Final = "x" * 2_000


async def end(scene: Scene, members: list[Member], how: str) -> None:
    """End some members at the same time. `how` is "kill" or "terminate"."""
    scene.note(f"{how} {', '.join(member.name for member in members)}")
    ending = [member for member in members if member.process.running]
    await asyncio.gather(*(asyncio.to_thread(getattr(member.process, how)) for member in ending))


async def end_some(scene: Scene, how: str, whose: str) -> None:
    """End one member, the leader, a majority or all, and start them again."""
    members = scene.majority() if whose == "a majority" else scene.cluster.members
    if whose == "one":
        members = [scene.choose()]
    elif whose == "the leader":
        members = [await scene.cluster.leader()]
    await end(scene, members, how)
    # Without a majority, the clients can only wait.
    await (scene.hold() if len(members) == 1 else scene.hold(0.2, 1.5))
    await check_verdict(scene, members, "is down")
    scene.cluster.start()


async def end_until_snapshot(scene: Scene, how: str) -> None:
    """End a member until the others have compacted the entries that it needs."""
    victim = await scene.cluster.follower()
    await end(scene, [victim], how)
    await write_much(scene, [member.endpoint for member in scene.cluster.running()])
    before = victim.process.log.count("received the snapshot")
    scene.cluster.start()

    async def received() -> bool:
        return victim.process.log.count("received the snapshot") > before

    await scene.cluster.until(received, f"{victim.name} to receive a snapshot")


async def snapshot_over_a_slow_link(scene: Scene) -> None:
    """Send a snapshot that takes some seconds."""
    victim = await scene.cluster.follower()
    others = [node for node in scene.cluster.nodes if node != victim.node]
    scene.network.set(others, [victim.node], Link(rate=300_000))
    scene.network.apply()
    scene.note(f"300 kB/s to {victim.name}")
    await end_until_snapshot(scene, "kill")
    scene.network.heal()


async def write_much(scene: Scene, endpoints: list[Endpoint]) -> None:
    """Write until every member has compacted its log."""
    numbers = count()
    scene.note(f"{BULK_ENTRIES} writes")

    async def write(http: Http, turn: int) -> None:
        while (number := next(numbers)) < BULK_ENTRIES:
            path = key_path(f"{scene.root}/bulk/{number % 500}")
            endpoint = endpoints[turn % len(endpoints)]
            try:
                await http.request(endpoint, "PUT", path, {"value": BULK_VALUE})
            except NoAnswer:
                await asyncio.sleep(0.05)

    async with Http() as http:
        await asyncio.gather(*(write(http, turn) for turn in range(BULK_WRITERS)))


async def pause_leader(scene: Scene, seconds: float) -> None:
    """Pause the leader. After that, it must not answer reads with stale data."""
    leader = await scene.cluster.leader()
    scene.note(f"pause {leader.name} for {seconds:g} s")
    leader.process.stop()
    try:
        await asyncio.sleep(seconds)
        await check_verdict(scene, [leader], "accepts connections, but does not respond")
    finally:
        leader.process.cont()


FAULTS: Final = (
    *(
        Fault(f"{how} {whose}", partial(end_some, how=how, whose=whose), mixes=how == "kill")
        for how in ("kill", "terminate")
        for whose in ("one", "the leader", "a majority", "all")
    ),
    *(
        Fault(f"{how} until a snapshot is needed", partial(end_until_snapshot, how=how))
        for how in ("kill", "terminate")
    ),
    Fault("snapshot over a slow link", snapshot_over_a_slow_link),
    Fault("pause the leader for 3 s", partial(pause_leader, seconds=3.0), mixes=True),
    Fault("pause the leader for 30 s", partial(pause_leader, seconds=30.0)),
)
