"""Restarts members with another release while clients use them."""

import asyncio
from collections.abc import Callable

from scripts.harness.processes import Cluster, Member, wait_for
from tests.cluster.clients import Clients

# A later release, which has a new command for the deletion of keys.
NEXT_RELEASE = """
from pyetcd.server import commands
from pyetcd.v2 import state
from pyetcd.v2.commands import Delete
commands.COMMAND_VERSION += 1
commands.DECLARED[Delete] = commands.DECLARED[Delete]._replace(version=commands.COMMAND_VERSION)
from pyetcd.cli import main
main()
"""


def restart(member: Member, command: list[str]) -> None:
    member.terminate()
    member.command = command
    member.start()


def use_during(cluster: Cluster, change: Callable[[Clients], None], password: str = "") -> Clients:
    """Use all members while another thread changes them, and check that nothing is lost."""

    async def use() -> Clients:
        async with asyncio.TaskGroup() as group:
            clients = Clients(cluster.members, group, password)
            await asyncio.to_thread(change, clients)
            await clients.end()
        return clients

    clients = asyncio.run(use())
    cluster.wait_agreed()
    wait_for(lambda: len(set(map(_hash_keys, cluster.members))) == 1, 30, "equal hashes")
    return clients


def _hash_keys(member: Member) -> int:
    """Return the hash of the v3 keys."""
    return int(member.request("POST", "/v3/maintenance/hash", body={}).json()["hash"])
