"""Checks the health verdict against the truth, while a fault lasts."""

import asyncio
from collections.abc import Sequence
from typing import Any, Final

from scripts.soak.faults import Scene
from scripts.soak.http import NoAnswer
from scripts.soak.members import Member, Unhealthy

# How long a verdict may be wrong, on a busy machine
NOTICE_SECONDS: Final = 25.0


async def check_verdict(scene: Scene, blamed: Sequence[Member] = (), cause: str = "") -> None:
    """Require verdicts that agree with a test write through their member, with a real tolerance.

    They must also name each of `blamed`, in an issue that contains `cause`.
    """
    if scene.is_mixed:
        return  # Other faults keep changing the truth.
    verdicts: list[Any] = []
    problem = ""

    async def is_right() -> bool:
        nonlocal problem
        verdicts[:] = (await _ask_all(scene, "GET", "/health/cluster")).values()
        problem = _contradiction(verdicts, await _writers(scene), blamed, cause)
        return not problem

    try:
        await scene.cluster.until(is_right, "a correct verdict", NOTICE_SECONDS)
    except Unhealthy as error:
        scene.problems.append(f"{error}, but {problem}: {verdicts}")
        return
    if any(verdict["failure_tolerance"] > 0 for verdict in verdicts):
        await _check_tolerance(scene)


def _contradiction(
    verdicts: list[Any], writers: set[str], blamed: Sequence[Member], cause: str
) -> str:
    for verdict in verdicts:
        name = verdict["member"]
        if verdict["writable"] != (name in writers):
            return f"a write through {name} {'succeeds' if name in writers else 'fails'}"
    # A member that is cut off only knows that it cannot reach a quorum.
    informed = [
        verdict
        for verdict in verdicts
        if not any(issue["check"] in ("no_quorum", "no_leader") for issue in verdict["issues"])
    ]
    for verdict in informed or verdicts:
        texts = [issue["text"] for issue in verdict["issues"] if cause in issue["text"]]
        for member in blamed:
            is_cut_off_itself = not informed and verdict["member"] == member.name
            if not is_cut_off_itself and not any(member.name in text for text in texts):
                return f"{verdict['member']} does not name {member.name} with {cause!r}"
    return ""


async def _check_tolerance(scene: Scene) -> None:
    victim = scene.choose()
    scene.note(f"kill {victim.name}, which the verdict allows")
    await asyncio.to_thread(victim.process.kill)
    try:
        await scene.cluster.until(lambda: _writers(scene), f"a write without {victim.name}")
    except Unhealthy as error:
        scene.problems.append(f"the failure tolerance was wrong: {error}")
    victim.process.start()


async def _writers(scene: Scene) -> set[str]:
    """Return the names of the members through which a write succeeds."""
    return set(await _ask_all(scene, "PUT", "/v2/keys/soak-health?value=verdict"))


async def _ask_all(scene: Scene, method: str, path: str) -> dict[str, Any]:
    """Ask all members that are running and not paused; return the successful responses by name."""

    async def ask(member: Member) -> Any:
        try:
            return await scene.cluster.ask(member, method, path)
        except NoAnswer:
            return None

    members = [member for member in scene.cluster.running() if not member.process.paused]
    responses = zip(members, await asyncio.gather(*map(ask, members)), strict=True)
    return {member.name: response for member, response in responses if response}
