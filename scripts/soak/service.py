"""Checks that every member serves its clients, while a link is broken."""

import asyncio
from functools import partial

from scripts.soak.faults import Scene
from scripts.soak.http import NoAnswer
from scripts.soak.members import Member, Unhealthy
from scripts.soak.verdicts import NOTICE_SECONDS


async def check_service(scene: Scene) -> None:
    """Require a write and a linearizable read through each member.

    A member only acknowledges a write that it has applied, so its watches advance too.
    """
    if scene.is_mixed:
        return  # Other faults may stop members.
    cluster = scene.cluster

    async def writes_and_reads(member: Member) -> bool:
        if not await cluster.serves(member):
            return False
        try:
            return bool(await cluster.ask(member, "GET", "/v2/keys/soak-health?quorum=true"))
        except NoAnswer:
            return False

    async def check(member: Member) -> None:
        what = f"{member.name} to serve despite the broken link"
        try:
            await cluster.until(partial(writes_and_reads, member), what, NOTICE_SECONDS)
        except Unhealthy as error:
            scene.problems.append(str(error))

    await asyncio.gather(*map(check, cluster.members))
