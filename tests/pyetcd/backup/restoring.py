"""Restores a backup with the steps of `pyetcdctl snapshot restore`, but without its output."""

from collections.abc import Sequence
from pathlib import Path

from pyetcd.backup.backup import (
    DEFAULT_TOKEN,
    check_targets,
    create_members,
    digest_of,
    new_identities,
)
from pyetcd.backup.creating import Target
from pyetcd.backup.etcd.files import ignore
from pyetcd.backup.reading import Progress, read
from pyetcd.base.parsers.urls import UrlsMap
from pyetcd.member.bootstrap import Identity


def restore(
    path: Path,
    targets: Sequence[Target],
    *,
    initial_cluster: UrlsMap,
    token: str = DEFAULT_TOKEN,
    progress: Progress = ignore,
    skip_hash_check: bool = False,
) -> list[Identity]:
    """Create data directories for the given members of a new cluster, and return their IDs."""
    path.stat()  # Report a missing backup before any other error.
    check_targets(targets, initial_cluster)
    data = read(path, skip_hash_check=skip_hash_check)
    identities = new_identities(initial_cluster, token, digest_of(path))
    members = [(target, identities[target.name]) for target in targets]
    create_members(data, members, progress=progress)
    return [identity for _, identity in members]
