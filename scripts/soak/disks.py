"""Faults: disks that are slow, full, broken or damaged, and power losses."""

import asyncio
import base64
import random
import shutil
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import Final

from scripts.harness.processes import key_path
from scripts.soak import damage
from scripts.soak.disk import Plan
from scripts.soak.faults import Fault, Scene
from scripts.soak.http import NoAnswer
from scripts.soak.members import Member, Unhealthy
from scripts.soak.verdicts import check_verdict

# Marks the log line with the reason for which a process ends.
CRITICAL: Final = " C | "
# What a member says when its disk fails.
_REASON: Final = "input/output error; check the disk"
# Large values that fill the log, although it is compressed. Only a few keys have them.
FILLER: Final = base64.b64encode(random.Random(1).randbytes(45_000)).decode()
FILLERS: Final = 8
# Enough for a busy machine.
FILL_SECONDS: Final = 150.0


async def slow_flushes(scene: Scene) -> None:
    """Extend each flush to 10 to 500 ms, on one member or on all."""
    members = [scene.choose()] if scene.random.random() < 0.5 else scene.cluster.running()
    scene.note(f"slow flushes at {[member.name for member in members]}")
    for member in members:
        member.set_disk(Plan(seed=scene.random.getrandbits(32), fastest=0.01, slowest=0.5))
    await scene.hold(2.0, 4.0)
    await check_verdict(scene, members, "is slow")
    for member in members:
        member.set_disk(None)


async def hung(scene: Scene, whose: str) -> None:
    """Let the flushes of some members hang."""
    members = scene.majority()
    if whose != "a majority":
        find = scene.cluster.leader if whose == "the leader" else scene.cluster.follower
        members = [await find()]
    scene.note(f"hung disks of {[member.name for member in members]}")
    for member in members:
        member.set_disk(Plan(hangs=True))
    await scene.hold(2.0, 4.0)
    await check_verdict(scene, members, "hangs")
    for member in members:
        member.set_disk(None)


async def kill_during_write(scene: Scene) -> None:
    """Kill a member during a slow write, and restart it at once."""
    member = scene.choose()
    scene.note(f"kill {member.name} during a write")
    member.set_disk(Plan(seed=scene.random.getrandbits(32), fastest=0.2, slowest=0.5))
    await scene.hold(0.5, 1.0)
    await asyncio.to_thread(member.process.kill)
    member.set_disk(None)
    scene.cluster.start()


async def error(scene: Scene, kind: str) -> None:
    """Cause an I/O error, which ends the member, and restart it with a working disk."""
    member = scene.choose()
    after = scene.random.randrange(50)
    scene.note(f"{kind} {after} of {member.name} fails")
    member.set_disk(Plan(fails=kind, after=after))
    before = member.process.log.count(_REASON)

    async def ended() -> bool:
        return not member.process.running

    await scene.cluster.until(ended, f"{member.name} to end after a failed {kind}")
    member.set_disk(None)
    if member.process.log.count(_REASON) <= before:
        scene.problems.append(f"{member.name} does not log the reason for its end")
    await scene.hold(0.2, 1.0)
    scene.cluster.start()


async def full(scene: Scene, whose: str) -> None:
    """Fill disks. The members must answer reads, and continue without a restart."""
    members = scene.cluster.running()
    if whose != "all":
        members = [await scene.cluster.leader() if whose == "leader" else scene.choose()]
    processes = [member.process.process for member in members]
    scene.note(f"full disks of {[member.name for member in members]}")
    for member in members:
        member.set_disk(Plan(full=True))
    # If a majority is full, no write is committed, so the other disks do not fill up.
    filled = await _fill(scene, members, len(members) // 2 + 1 if whose == "all" else 1)
    for member in members:
        try:
            await scene.cluster.ask(member, "GET", key_path(scene.root, recursive="true"))
        except NoAnswer as no_answer:
            scene.problems.append(
                f"{member.name} has a full disk, and answers no reads: {no_answer}"
            )
    if len(filled) == len(scene.cluster.members) and not await _refuses(scene, members[0]):
        scene.problems.append(f"{members[0].name} does not report its full disk")
    await scene.hold()
    await check_verdict(scene, filled, "is full")
    for member in members:
        member.set_disk(None)
    await scene.cluster.recover()
    if [member.process.process for member in members] != processes:
        scene.problems.append("a member has restarted")


async def _fill(scene: Scene, members: list[Member], least: int) -> list[Member]:
    """Write until at least `least` members have used their reserved space, and return these."""
    filled: list[Member] = []

    async def write(number: int) -> None:
        path = key_path(f"{scene.root}/filler{number}")
        try:
            await scene.cluster.ask(scene.choose(), "PUT", path, {"value": FILLER})
        except NoAnswer:
            pass  # refused, because the disks are full

    async def are_full() -> bool:
        await asyncio.gather(*map(write, range(FILLERS)))
        filled[:] = [member for member in members if await _reports_full_disk(scene, member)]
        return len(filled) >= least

    await scene.cluster.until(are_full, "the disks to be full", FILL_SECONDS)
    return filled


async def _reports_full_disk(scene: Scene, member: Member) -> bool:
    try:
        page = await scene.cluster.http.request(member.endpoint, "GET", "/metrics")
    except NoAnswer:
        return False
    return b"\netcd_wal_no_space 1" in page.body


async def _refuses(scene: Scene, member: Member) -> bool:
    try:
        await scene.cluster.ask(member, "PUT", key_path(f"{scene.root}/filler"), {"value": "1"})
    except NoAnswer as no_answer:
        return "no space left" in str(no_answer)
    return False


async def power_loss(scene: Scene, whose: str) -> None:
    """Lose the unflushed data of some members, twice in a row."""
    for _ in range(2):
        members = scene.cluster.running() if whose == "all" else [scene.choose()]
        for member in members:
            operations = scene.random.randint(1, 60)
            scene.note(f"{member.name} loses its power in {operations} operations")
            plan = Plan(seed=scene.random.getrandbits(32), power_loss=operations)
            member.set_disk(plan)

        async def down(members: list[Member] = members) -> bool:
            return not any(member.process.running for member in members)

        # The other members write nothing when a majority is down, so they need not lose power.
        try:
            await asyncio.wait_for(scene.cluster.until(down, "the power loss"), 2.0)
        except TimeoutError:
            for member in members:
                await asyncio.to_thread(member.process.close)
        for member in members:
            member.set_disk(None)
        scene.cluster.start()
        await scene.cluster.recover()


async def _damage(scene: Scene, member: Member, what: str) -> None:
    """Start a member with damaged files. It must work, or exit and log the reason.

    A member from `pyetcd init` must not give up, because it can replace itself.
    """
    scene.note(f"{member.name}: {what}")
    length = len(member.process.log)
    member.process.start()

    async def decided() -> bool:
        return not member.process.running or await scene.cluster.votes(member)

    try:
        await scene.cluster.until(decided, f"{member.name} to start or exit")
        # Some losses are noticed only at the first message of the leader.
        await scene.hold(0.5, 1.0)
    except Unhealthy:
        if member.process.running:
            raise
    if member.process.running:
        scene.note(f"{member.name} works")
        return
    output = member.process.log[length:]
    reasons = [line for line in output.splitlines() if CRITICAL in line]
    if not reasons:
        scene.problems.append(f"{member.name} ended without a reason: {output[-2000:]}")
    if scene.cluster.deployment:
        scene.problems.append(f"{member.name} exits instead of replacing itself: {reasons}")
    scene.note(f"{member.name} exits: {' '.join(reasons)[-400:]}")
    await scene.cluster.replace(member)


async def _stop_one(scene: Scene) -> Member:
    member = await scene.cluster.follower()
    await asyncio.to_thread(member.process.kill)
    return member


async def flipped_bit(scene: Scene) -> None:
    """Flip a bit in the log or in a snapshot. Each kind of data is equally likely."""
    member = await _stop_one(scene)
    everything = sorted(damage.places(member.process.data_dir), key=lambda place: place.kind)
    by_kind = [list(places) for _, places in groupby(everything, lambda place: place.kind)]
    place = scene.random.choice(scene.random.choice(by_kind))
    offset = damage.flip_bit(place, scene.random)
    await _damage(scene, member, f"a bit of {place.kind} in {place.path.name} at {offset}")


async def damaged_snapshot(scene: Scene, how: str) -> None:
    """Delete or truncate the newest snapshot."""
    member = await _stop_one(scene)
    found = damage.snapshots(member.process.data_dir)
    if not found:
        scene.note("there is no snapshot yet")
        member.process.start()
        return
    if how == "deleted":
        found[-1].unlink()
    else:
        damage.truncate(found[-1], scene.random)
    await _damage(scene, member, f"{found[-1].name} is {how}")


async def emptied_segment(scene: Scene) -> None:
    """Empty a log file."""
    member = await _stop_one(scene)
    path = scene.random.choice(damage.segments(member.process.data_dir))
    path.write_bytes(b"")
    await _damage(scene, member, f"{path.name} is emptied")


async def wiped(scene: Scene) -> None:
    """Delete a data directory. The member has forgotten its votes, so it must not keep its ID."""
    member = await _stop_one(scene)
    url = member.process.peer_url
    before = (await scene.cluster.ids())[url]
    shutil.rmtree(member.process.data_dir)
    await _damage(scene, member, "its data directory is deleted")
    if (await scene.cluster.ids()).get(url) == before:
        scene.problems.append(f"{member.name} works without its earlier votes")


async def old_copy(scene: Scene) -> None:
    """Start a member with an outdated copy of its data directory."""
    member = await _stop_one(scene)
    data_dir = member.process.data_dir
    copy = Path(f"{data_dir}.copy")
    shutil.copytree(data_dir, copy)
    member.process.start()
    await scene.cluster.recover()
    await scene.hold(1.0, 1.5)
    await asyncio.to_thread(member.process.kill)
    shutil.rmtree(data_dir)
    shutil.move(copy, data_dir)
    await _damage(scene, member, "an old copy of its data directory")


FAULTS: Final = (
    Fault("slow flushes", slow_flushes, mixes=True),
    *(
        Fault(f"hung disk of {whose}", partial(hung, whose=whose), mixes=True)
        for whose in ("a follower", "the leader", "a majority")
    ),
    Fault("kill during a write", kill_during_write, mixes=True),
    Fault("EIO on a write", partial(error, kind="write")),
    Fault("EIO on a flush", partial(error, kind="flush")),
    Fault("full disk of one", partial(full, whose="one")),
    Fault("full disk of the leader", partial(full, whose="leader")),
    Fault("full disk of all", partial(full, whose="all")),
    Fault("power loss of one", partial(power_loss, whose="one")),
    Fault("power loss of all", partial(power_loss, whose="all")),
    Fault("flipped bit", flipped_bit),
    Fault("newest snapshot deleted", partial(damaged_snapshot, how="deleted")),
    Fault("newest snapshot truncated", partial(damaged_snapshot, how="truncated")),
    Fault("emptied segment", emptied_segment),
    Fault("wiped data directory", wiped),
    Fault("old copy of a data directory", old_copy),
)
