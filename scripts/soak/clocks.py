"""Faults: wrong clocks. They must not change how long keys and leases live."""

import asyncio
import time
from contextlib import suppress
from functools import partial
from typing import Final

from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseTimeToLiveRequest
from pyetcd.protocol.v3_errors import V3Error
from scripts.harness.processes import key_path
from scripts.soak.faults import Fault, Scene
from scripts.soak.http import NoAnswer
from scripts.soak.kills import end
from scripts.soak.members import Member

# Enough elections for a certain member to win one.
ELECTIONS: Final = 12
# libfaketime reads a changed clock once in a second.
SET_SECONDS: Final = 1.1
JUMPS: Final = 6
MOST_JUMP_SECONDS: Final = 100_000
# Longer than a round
TTL_SECONDS: Final = 300
# Responses have whole seconds, and take some time.
ROUNDED_SECONDS: Final = 2.0


async def wrong_clock(scene: Scene, how: str) -> None:
    """Change the clock of a follower."""
    await _with_clock(scene, await _restart_with_clock(scene), how)


async def wrong_leaders_clock(scene: Scene, how: str) -> None:
    """Change the clock of the leader."""
    member = await _restart_with_clock(scene)
    for _ in range(ELECTIONS):
        leader = await scene.cluster.leader()
        if leader is member:
            await _with_clock(scene, member, how)
            return
        await asyncio.to_thread(leader.process.kill)
        await scene.cluster.leader()
        leader.process.start()
        await scene.cluster.recover()
    scene.note(f"{member.name} was never elected")
    await _with_clock(scene, member, how)


async def jumping_clocks(scene: Scene) -> None:
    """Let the clocks of all members jump forward and back, while leases live."""
    members = scene.cluster.members
    await end(scene, members, "kill")
    for member in members:
        member.fake_clock()
    scene.cluster.start()
    await scene.cluster.recover()
    ttls = await _Ttls.begin(scene)
    for _ in range(JUMPS):
        for member in members:
            jump = scene.random.randint(-MOST_JUMP_SECONDS, MOST_JUMP_SECONDS)
            member.set_clock(f"{jump:+}")
        await asyncio.sleep(SET_SECONDS)
        await ttls.check()
    await end(scene, members, "kill")
    for member in members:
        member.real_clock()
    scene.cluster.start()


async def _restart_with_clock(scene: Scene) -> Member:
    """Restart a follower with a clock that can be changed."""
    member = await scene.cluster.follower()
    await asyncio.to_thread(member.process.kill)
    member.fake_clock()
    member.process.start()
    await scene.cluster.recover()
    return member


async def _with_clock(scene: Scene, member: Member, how: str) -> None:
    scene.note(f"the clock of {member.name}: {how}")
    ttls = await _Ttls.begin(scene)
    member.set_clock(how)
    await scene.hold(4.0, 6.0)
    await ttls.check()
    # The clock changes again.
    member.set_clock("+0")
    await scene.hold()
    await ttls.check()
    await asyncio.to_thread(member.process.kill)
    member.real_clock()
    member.process.start()


class _Ttls:
    """A lease and a key of the v2 API, whose remaining time each member must know."""

    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self._path = key_path(f"{scene.root}/ttl")
        self._lease = 0
        self._began = time.monotonic()

    @classmethod
    async def begin(cls, scene: Scene) -> _Ttls:
        """Create them. Raises Unhealthy."""
        ttls = cls(scene)
        grant = LeaseGrantRequest(TTL_SECONDS)
        ttls._lease = (await scene.v3.channels.retry("Lease.LeaseGrant", grant)).ID
        put = partial(scene.cluster.ask_any, "PUT", f"{ttls._path}?value=1&ttl={TTL_SECONDS}")
        await scene.cluster.until(put, "a key with a TTL")
        return ttls

    async def check(self) -> None:
        """Ask each member."""
        for member, channel in zip(
            self._scene.cluster.members, self._scene.v3.channels.all, strict=True
        ):
            found = []
            with suppress(NoAnswer):
                fields = await self._scene.cluster.ask(member, "GET", self._path)
                found.append(fields.get("node", {}).get("ttl", 0))
            with suppress(V3Error):
                request = LeaseTimeToLiveRequest(self._lease)
                found.append((await channel.call("Lease.LeaseTimeToLive", request)).TTL)
            least = TTL_SECONDS - (time.monotonic() - self._began) - ROUNDED_SECONDS
            if not all(least <= ttl <= TTL_SECONDS for ttl in found):
                self._scene.problems.append(
                    f"{member.name} reports the TTLs {found}, not about {least:.0f}"
                )


_CLOCKS: Final = (
    ("clock an hour ahead", "+3600"),
    ("clock an hour behind", "-3600"),
    ("clock twice as fast", "+0 x2.0"),
    ("clock half as fast", "+0 x0.5"),
)
FAULTS: Final = (
    *(Fault(name, partial(wrong_clock, how=how)) for name, how in _CLOCKS),
    *(
        Fault(f"the leader's {name}", partial(wrong_leaders_clock, how=how))
        for name, how in _CLOCKS
    ),
    Fault("jumping clocks", jumping_clocks),
)
