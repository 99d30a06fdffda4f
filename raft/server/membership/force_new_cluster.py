"""Turns a stopped `Server` into a single-server cluster after a permanent loss of quorum."""

import os
from collections.abc import Callable
from pathlib import Path

from raft.errors import InvalidRequest
from raft.interfaces import Recovered, Write
from raft.membership import (
    ADD_VOTER,
    REMOVE,
    Change,
    ConfigChange,
    ImpossibleChange,
    apply_change,
    decode_change,
    encode_change,
)
from raft.server.state.replicated_state import FORCED_KEY, encode_urls
from raft.storage.disk import DiskStorage, StorageConfig
from raft.storage.filesystem import Files
from raft.types import CONFIG, Configuration, Entry, HardState


def force_new_cluster(directory: str | os.PathLike[str], files: Files | None = None) -> list[int]:
    """Remove all other servers from the cluster in `directory`, and return their IDs.

    Use this only after a permanent loss of quorum. Choose the directory with the most recent state,
    because commands that only the other servers had are lost. Afterwards, start this server as
    usual, and add servers with new IDs and empty directories. The removed servers can never rejoin.

    Raises InvalidRequest if the directory does not contain a server, and DirectoryInUse if the
    server is running.
    """
    config = StorageConfig(Path(directory))
    if not DiskStorage.exists(config, files):
        raise InvalidRequest(f"{directory} does not contain a server's data")
    DiskStorage.clear_outdated(config, files)
    disk, recovered = DiskStorage.open(config, files)
    try:
        server_id = int(recovered.metadata.split()[1])
        context = FORCED_KEY + encode_urls({})
        others, write = remove_others(recovered, server_id, lambda change: context)
        if write is not None:
            disk.write_blocking(write)
    finally:
        disk.close()
    return others


def remove_others(
    recovered: Recovered, server_id: int, context_of: Callable[[Change], bytes]
) -> tuple[list[int], Write | None]:
    """Return the IDs of all other servers, and the write that removes them, if one is needed.

    `context_of` returns the context to store with a change. Raises InvalidRequest if this server is
    not in the log's configuration.
    """
    configuration, changes = _last_configuration(recovered), []
    if configuration.voters_outgoing:
        changes.append(ConfigChange(()))
        configuration = apply_change(configuration, changes[0])
    if server_id not in configuration.servers:
        raise InvalidRequest(
            f"server {server_id} is not a member of its own cluster, because it was removed or has"
            " just joined: use the directory of another server"
        )
    others = [other for other in configuration.servers if other != server_id]
    singles = [Change(REMOVE, other) for other in others]
    if server_id in configuration.learners:
        # Promote this server first, because the cluster must always have a voter.
        singles.insert(0, Change(ADD_VOTER, server_id))
    changes += [ConfigChange((single,), context_of(single)) for single in singles]
    if not changes:
        return others, None
    last = recovered.entries[-1] if recovered.entries else recovered.snapshot
    assert last is not None, "a log with servers is not empty"
    # Use a new term, so that no other log can have different entries with the same index and term.
    term = recovered.hard_state.term + 1
    entries = [
        Entry(index, term, CONFIG, encode_change(change), last.time)
        for index, change in enumerate(changes, start=last.index + 1)
    ]
    return others, Write(HardState(term, 0, entries[-1].index), entries, None, [])


def _last_configuration(recovered: Recovered) -> Configuration:
    """Return the configuration at the end of the log, including uncommitted changes."""
    snapshot = recovered.snapshot
    configuration = snapshot.configuration if snapshot is not None else Configuration()
    for entry in recovered.entries:
        if entry.kind == CONFIG:
            try:
                configuration = apply_change(configuration, decode_change(entry.data))
            except ImpossibleChange:
                pass  # Skip an impossible change, as every server does.
    return configuration
