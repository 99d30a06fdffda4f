"""Opens the log of a member, and writes the beginning of a new one."""

from collections.abc import Iterable
from contextlib import ExitStack
from typing import Final, NamedTuple

import raft
from pyetcd.bootstrap.force_new_cluster import require_stopped, stand_alone
from pyetcd.bootstrap.identity import Identity
from pyetcd.bootstrap.new_id import forget_id
from pyetcd.bootstrap.plan import Plan, Start, plan
from pyetcd.bootstrap.remote import Network
from pyetcd.config import Config
from pyetcd.server.apply import decode_head
from pyetcd.server.commands import AddMember, config_change
from pyetcd.server.membership import Member, Membership

# Cluster time begins at 2001-01-01, because etcd ignores expirations before 2000.
FIRST_TIME: Final = 978_307_200_000_000_000


class Opened(NamedTuple):
    """The plan of a start, and the log that it begins with."""

    plan: Plan
    disk: raft.DiskStorage
    recovered: raft.Recovered


async def open_log(
    config: Config,
    storage: raft.StorageConfig,
    files: raft.MemoryFiles | None,
    network: Network,
    closing: ExitStack,
) -> Opened:
    """Open the data directory, or create it for a new member. `closing` closes it again.

    Raises BootstrapError, RaftError or OSError.
    """
    if raft.DiskStorage.exists(storage, files):
        if config.force_new_cluster:
            raft.DiskStorage.clear_outdated(storage, files)
        disk, recovered = raft.DiskStorage.open(storage, files)
        closing.callback(disk.close)
        way = await plan(config, recovered.metadata, network)
    else:
        way = await plan(config, None, network)
        metadata = way.identity.encode()
        disk = raft.DiskStorage.create(storage, metadata, files)
        closing.callback(disk.close)
        recovered = raft.Recovered(metadata)
    forget_id(config)
    identity = way.identity
    is_empty = recovered.snapshot is None and not recovered.entries
    if is_empty and not identity.joined:
        # The directory may exist, if the process was killed right here.
        recovered = _begin_log(disk, identity)
    if config.force_new_cluster and way.start is Start.RESTART:
        await _remove_others(disk, recovered, identity, network)
    return Opened(way, disk, recovered)


def _begin_log(disk: raft.DiskStorage, identity: Identity) -> raft.Recovered:
    """Write the first entries of a new cluster.

    They are committed without communication, because all members begin with the same entries.
    """
    entries = first_entries(identity.members)
    hard_state = raft.HardState(term=1, vote=0, commit=len(entries))
    disk.write_blocking(raft.Write(hard_state, entries, None, []))
    return raft.Recovered(identity.encode(), hard_state, None, entries)


def first_entries(members: Iterable[Member]) -> list[raft.Entry]:
    """Return the first log entries of a new cluster, which add its members."""
    entries: list[raft.Entry] = []
    for index, member in enumerate(members, start=1):
        change = config_change(0, AddMember(member.id, member.name, member.peer_urls))
        entries.append(raft.Entry(index, 1, raft.CONFIG, raft.encode_change(change), FIRST_TIME))
    return entries


async def _remove_others(
    disk: raft.DiskStorage, recovered: raft.Recovered, identity: Identity, network: Network
) -> None:
    """Carry out `-force-new-cluster`. Raises BootstrapError if another member runs."""
    alone = stand_alone(recovered, identity.member_id)
    if alone is None:
        return
    members = Membership(identity.cluster_id)
    if recovered.snapshot is not None:
        chunks = disk.read_snapshot(recovered.snapshot)
        members = decode_head(next(chunks, b""), "the snapshot")
    await require_stopped(recovered, members, identity.member_id, network)
    disk.write_blocking(alone)
    recovered.hard_state = alone.hard_state
    recovered.entries += alone.entries
