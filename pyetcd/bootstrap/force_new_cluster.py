"""Implements `--force-new-cluster`, which removes all other members from a log.

This recovers a cluster that has permanently lost its quorum. etcd drops the entries after the
stored commit index. pyetcd keeps them because they may include acknowledged writes: its stored
commit index can lag, since it is only persisted along with later entries.
"""

import logging
from contextlib import aclosing

import raft
from pyetcd.bootstrap.identity import BootstrapError
from pyetcd.bootstrap.new_cluster import ASK_SECONDS
from pyetcd.bootstrap.remote import Network, running_clusters
from pyetcd.server import commands
from pyetcd.server.ancestry import FORCED
from pyetcd.server.membership import Membership

log = logging.getLogger(__name__)


def stand_alone(recovered: raft.Recovered, member_id: int) -> raft.Write | None:
    """Return the write that removes all other members; None if there are none.

    Raises BootstrapError if the log does not contain this member.
    """
    try:
        others, write = raft.remove_others(recovered, member_id, _context_of)
    except raft.InvalidRequest:
        raise BootstrapError(
            f"--force-new-cluster: member {member_id:x} is not in its own log, because it was"
            " removed or has just joined; use the data directory of another member, or a backup"
        ) from None
    if write is not None:
        log.warning(
            "forcing restart of member %x at commit index %d, and removing members %s; writes that"
            " only these members had are lost, including acknowledged ones",
            member_id,
            write.entries[-1].index,
            " ".join(f"{other:x}" for other in others),
        )
    return write


def _context_of(change: raft.Change) -> bytes:
    """Encode a change as a command whose request ID, FORCED, marks a fork in the history."""
    command = commands.RemoveMember if change.kind == raft.REMOVE else commands.PromoteMember
    return commands.encode(FORCED, command(change.server_id))


async def require_stopped(
    recovered: raft.Recovered, snapshot: Membership, member_id: int, network: Network
) -> None:
    """Raise BootstrapError if another member of the cluster is running.

    Such a member would conclude that it had been removed and shut down, even if it had newer data.
    `snapshot` is the membership stored in the snapshot.
    """
    urls = {member.id: member.peer_urls for member in snapshot.in_order()}
    for entry in recovered.entries:
        data = raft.decode_change(entry.data).context if entry.kind == raft.CONFIG else entry.data
        if data:  # A leader's no-op and the last step of a replacement carry no command.
            match commands.decode(data).command:
                case (
                    commands.AddMember() | commands.AddLearner() | commands.UpdateMember() as change
                ):
                    urls[change.member_id] = change.peer_urls
                case commands.RemoveMember(removed):
                    urls.pop(removed, None)
                case commands.ReplaceMember(member, replaced):
                    urls[member] = urls.pop(replaced, ())
                case _:
                    pass
    others = sorted(url for other in urls.keys() - {member_id} for url in urls[other])
    running = running_clusters(others, network, timeout_seconds=ASK_SECONDS)
    async with aclosing(running) as clusters:
        async for cluster in clusters:
            if any(it.id == member_id and it.client_urls for it in cluster.members):
                raise BootstrapError(
                    "--force-new-cluster: another member of the cluster is running at one of these"
                    f" URLs: {' '.join(others)}; stop it first, or start this member without the"
                    " flag"
                )
