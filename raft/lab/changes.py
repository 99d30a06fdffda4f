"""Describes how a command has changed a server."""

from raft.lab.server import LabServer
from raft.sim.describe import describe_configuration, describe_data, describe_entries


class View:
    """A copy of the server state that is compared before and after a command."""

    def __init__(self, server: LabServer) -> None:
        core = server.core
        self.role = core.role
        self.term = core.term
        self.leader = core.leader
        self.commit_index = core.log.commit_index
        self.last_id = core.log.last_id
        self.configuration = core.configuration
        self.applied = len(server.applied)
        self.restored = len(server.restored)
        self.reads = len(server.reads)
        self.rejected = len(server.rejected)


def describe_changes(server: LabServer, before: View) -> list[str]:
    """Return one line describing all changes since `before`, or an empty list if there are none."""
    after = View(server)
    words = []
    if (before.role, before.term) != (after.role, after.term):
        words.append(f"{after.role} in term {after.term}")
    if before.leader != after.leader:
        words.append(f"follows {after.leader:x}" if after.leader else "has no leader")
    if before.last_id != after.last_id:
        words.append(f"log to {after.last_id}")
    if before.commit_index != after.commit_index:
        words.append(f"commit {after.commit_index}")
    restored = server.restored[before.restored :]
    words += [f"restored {meta.id}" for meta in restored]
    applied = server.applied[before.applied :]
    if applied:
        words.append(f"applied {describe_entries(applied)}")
    if before.configuration != after.configuration:
        words.append(describe_configuration(after.configuration))
    for read in server.reads[before.reads :]:
        words.append(f"serves read {read.context} once it has applied entry {read.read_index}")
    for rejection in server.rejected[before.rejected :]:
        words.append(f"{describe_data(rejection.data)} was refused: {rejection.reason}")
    return [f"{server.id}: {', '.join(words)}"] if words else []
