"""Fault: all members run the last release, and are upgraded one after another."""

import os
from typing import Final

from scripts.harness.processes import IMPORT_PATH
from scripts.harness.releases import RELEASES, extract
from scripts.soak.faults import Fault, Scene
from scripts.soak.kills import end
from scripts.soak.members import Cluster


def use_last_release(cluster: Cluster) -> None:
    """Let members start with the last release, if git has it."""
    *_, last = RELEASES.values()
    sources = extract(last)
    if sources is None:
        print("soak: git does not have the last release, so all members run this version")
        return
    for member in cluster.members:
        member.process.environment["PYTHONPATH"] = os.pathsep.join((str(sources), IMPORT_PATH))


async def upgrade_all(scene: Scene) -> None:
    """Restart one member after another with this version."""
    for member in scene.random.sample(scene.cluster.members, len(scene.cluster.members)):
        # First, because another fault may restart the member.
        member.process.environment["PYTHONPATH"] = IMPORT_PATH
        await end(scene, [member], "terminate")
        scene.cluster.start()
        await scene.hold()


# For the first round. In later ones, all members run this version already.
UPGRADE: Final = Fault("rolling upgrade", upgrade_all, has_old_members=True)
