"""Saves, copies and restores the state of a cluster.

    save             writes the state of a running member to a backup file
    backup           copies a data directory, even while a member is using it
    create_members   creates a new cluster's data directories from a backup

The new data directories get fresh IDs, so their members cannot join the old cluster.
"""

import asyncio
import hashlib
import secrets
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from ssl import SSLContext
from typing import Final

import raft
from pyetcd.backup.access import secure_restored
from pyetcd.backup.comparison import fingerprint, verify
from pyetcd.backup.creating import SKIPPED_REVISIONS, Target, create, require_empty
from pyetcd.backup.errors import BackupError, NotServed
from pyetcd.backup.etcd.files import Data, ignore, open_snapshot_file
from pyetcd.backup.forecast import forecast
from pyetcd.backup.reading import (
    NoObserver,
    Progress,
    read_member,
    unreadable,
    with_progress,
)
from pyetcd.base.parsers.revision_bump import DEFAULT_BUMP, BumpOption
from pyetcd.base.parsers.urls import UrlsMap
from pyetcd.base.system import probe
from pyetcd.base.system.files import (
    Replacement,
    descriptor_of,
)
from pyetcd.client.fetch import FetchError, fetch
from pyetcd.config.audit import AUDIT_DIRECTORY
from pyetcd.config.flags import FLAGS
from pyetcd.server.apply import Applier
from pyetcd.server.branches.ancestry import Ancestry
from pyetcd.server.branches.revision_floor import Bump, Revisions
from pyetcd.server.cluster.membership import IdExists, Membership
from pyetcd.server.snapshot_head import decode_head
from pyetcd.server.startup.data_dir import UNFINISHED
from pyetcd.server.startup.identity import Identity
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.database import EXTRA
from pyetcd.v3.machine.state import V3State

DEFAULT_TOKEN: Final = FLAGS["initial-cluster-token"].default
# Timeout for connecting to a member and for each chunk of its response.
TIMEOUT_SECONDS: Final = 60


@dataclass(frozen=True, slots=True)
class Content:
    raft_index: int
    members: int
    size_bytes: int


@dataclass(frozen=True, slots=True)
class Summary:
    """A summary of the data in a new data directory."""

    revision: int
    keys: int
    users: int
    v2_keys: int
    v2_users: int
    # What the operator should know about the revision
    remarks: Sequence[str] = ()
    # What the operator should know about logins
    access_remarks: Sequence[str] = ()


async def save(
    url: str,
    path: Path,
    *,
    tls: SSLContext | None = None,
    headers: Mapping[str, str] | None = None,
    progress: Progress,
) -> Content:
    """Download a backup in raft's snapshot format from the member at the client URL `url`.

    The file only gets its final name once it is complete and verified. Raises NotServed if the
    server is not a pyetcd member; other failures raise BackupError or OSError.
    """
    page = f"{url.rstrip('/')}/v2/admin/snapshot"
    try:
        async with fetch("GET", page, headers or {}, tls=tls, seconds=TIMEOUT_SECONDS) as response:
            if response.status != 200:
                text = (
                    b"".join([chunk async for chunk in response.body])
                    .decode(errors="replace")
                    .strip()
                )
                kind = NotServed if response.status == 404 else BackupError
                raise kind(f"{url} responded with status {response.status}: {text:.500}")
            async with _unfinished(path, response.body, progress) as unfinished:
                content = check(unfinished.temporary)
                await asyncio.to_thread(unfinished.commit)
                return content
    except FetchError as error:
        raise BackupError(f"{url}: the backup is incomplete: {error}") from error


async def save_database(
    path: Path,
    pieces: AsyncIterator[bytes],
    *,
    progress: Progress,
    save_all: Callable[[], Awaitable[object]],
) -> None:
    """Save the snapshot that a member streams to etcd 3 clients.

    The snapshot lacks the v2 data if the member runs an earlier pyetcd release, or if only its v2
    API requires a password. This function then falls back to `save_all`, which calls `save` on the
    same member. Raises BackupError or OSError, and propagates errors from `pieces`.
    """
    async with _unfinished(path, pieces, progress) as unfinished:
        try:
            with open_snapshot_file(unfinished.temporary) as database:
                has_all = any(database.rows(EXTRA))
        except ValueError as error:
            raise BackupError(f"the snapshot is incomplete: {error}") from None
        if not has_all:
            try:
                await save_all()
                return
            except NotServed:
                pass  # The server is etcd, so the snapshot is already complete.
        await asyncio.to_thread(unfinished.commit)


@asynccontextmanager
async def _unfinished(
    path: Path, pieces: AsyncIterator[bytes], progress: Progress
) -> AsyncIterator[Replacement]:
    """Write `pieces` to a temporary file next to `path`. The file is deleted on context exit."""
    unfinished = _unfinished_name(path)
    try:
        target = Replacement(path, unfinished)
    except OSError as error:
        error.filename = str(path)  # Report the name that the user gave.
        raise
    with target:
        async for piece in pieces:
            target.file.write(piece)
            progress(len(piece))
        target.file.flush()
        yield target


def _unfinished_name(path: Path) -> Path:
    if descriptor_of(path) is not None or (probe.exists(path) and not probe.is_file(path)):
        # Reject a device or pipe, such as /dev/stdout, because the final rename would replace it.
        raise BackupError(f"{str(path)!r} is not a regular file; specify a new file name")
    # Add a random suffix, because two temporary files exist when `save_database` calls `save`.
    return path.with_name(f"{path.name}{UNFINISHED}{secrets.token_hex(2)}")


def check(path: Path) -> Content:
    """Verify an entire backup file written by `save`. Raises BackupError or OSError."""
    try:
        meta, chunks = raft.read_snapshot(path)
        cluster = decode_head(next(chunks, b""), "the backup")
        for _ in chunks:
            pass
    except (raft.CorruptRecord, raft.UnknownFormat) as error:
        raise unreadable(path, error) from None
    return Content(meta.index, len(cluster.members), path.stat().st_size)


def backup(
    data_dir: Path,
    backup_dir: Path,
    *,
    wal_dir: Path | None = None,
    backup_wal_dir: Path | None = None,
    progress: Progress = ignore,
    reading: Progress = ignore,
) -> Identity:
    """Copy a data directory to create a new single-member cluster.

    It is safe to call this while a member is using `data_dir`. The copy contains every write
    acknowledged before the call. If the log is damaged, this logs an error and copies everything
    before the damage. `reading` and `progress` are called with the number of bytes read and
    written, respectively. Raises BackupError or OSError.
    """
    old, last, _, v2, v3 = read_member(raft.StorageConfig(data_dir, wal_dir), reading)
    token = old.token or DEFAULT_TOKEN
    identities = new_identities({old.name: old.member.peer_urls}, token, secrets.token_hex(8))
    identity = identities[old.name]
    ancestry = Ancestry(old.cluster_id, last.index, last.term, v3.store.revision)
    target = Target(old.name, backup_dir, backup_wal_dir)
    if v3.auth.users:
        v3.auth.invalidate_tokens(0)  # The copy can be started without a restore.
    _create(last, v2, v3, ancestry, [(target, identity)], progress)
    return identity


def check_targets(targets: Iterable[Target], initial_cluster: UrlsMap) -> None:
    """Raise BackupError if the members cannot be created. Call this before a long restore."""
    for target in targets:
        if target.name not in initial_cluster:
            raise BackupError(
                f"{target.name} is not in the initial cluster; "
                f"add {target.name}=PEER-URL to --initial-cluster"
            )
        require_empty(target)


def skip_past(later_revisions: int, salt: str, step: int = SKIPPED_REVISIONS) -> tuple[int, str]:
    """Return how many revisions a restore skips, and the salt for the new cluster's IDs.

    `later_revisions` is how far the backups extend past the restored revision. The restore skips at
    least half of `step` beyond that, to cover writes that were never backed up. The count is
    rounded to a multiple of `step` so that all machines agree on it, even if the old cluster is
    still backing up changes while they restore.
    """
    steps = (later_revisions + step // 2) // step + 1 if step else 0
    # Members that skip different amounts must get different IDs, or their revisions would diverge.
    if step != SKIPPED_REVISIONS:
        return steps * step, f"{salt}+{steps}x{step}"
    return steps * step, salt if steps == 1 else f"{salt}+{steps}"


def create_members(
    data: Data,
    members: Iterable[tuple[Target, Identity]],
    skipped_revisions: int = SKIPPED_REVISIONS,
    progress: Progress = ignore,
    predecessor: int = 0,
    option: BumpOption = DEFAULT_BUMP,
    evidence: tuple[int, int] | None = None,
    *,
    is_complete: bool = False,
    admit: Callable[[Iterator[bytes]], Iterator[bytes]] = iter,
) -> Summary:
    """Create a new cluster's data directories from `data`. Raises BackupError or OSError.

    If no revisions are skipped, this is a planned move, which keeps the history. `predecessor` is
    the ID of the cluster that the data came from, or 0 if it is unknown. `evidence` is the highest
    v2 index and revision in the backup locations, if any were read. `is_complete` says that the
    data has the old cluster's last write. Each member's snapshot passes through `admit` on its way
    to the disk. The keys in `data` are freed.
    """
    last, v2, v3 = data
    source = Revisions(v2.revision, v3.revision)
    bump = Bump(*source, *option).above(Revisions(*evidence or source))
    revision, remarks = forecast(
        source, skipped_revisions, bump, has_evidence=bool(evidence), is_complete=is_complete
    )
    ancestry = Ancestry(predecessor, last.index, last.term, v3.revision)
    if skipped_revisions:
        ancestry = ancestry.requesting(bump)
        # Every machine must write the same data, and the leader continues from this revision.
        v2.store.skip_to(v2.revision + skipped_revisions)
        v3.store.skip_to(v3.revision + skipped_revisions)
    else:
        ancestry = ancestry._replace(is_move=True)
    summary = replace(summarize(v2, v3), revision=revision, remarks=remarks)
    summary = replace(summary, access_remarks=secure_restored(v2, v3, skipped_revisions))
    _create(last, v2, v3, ancestry, members, progress, admit)
    return summary


def summarize(v2: V2State, v3: V3State) -> Summary:
    v2_keys = sum(node.value is not None for node in v2.store.nodes())
    return Summary(v3.revision, v3.store.key_count, len(v3.auth.users), v2_keys, len(v2.auth.users))


def new_identities(urls_map: UrlsMap, token: str, salt: str) -> dict[str, Identity]:
    """Return a new cluster's member identities by name. Raises BackupError on duplicate peer URLs.

    The IDs depend only on the arguments, so separate restores on each machine produce the same IDs.
    """
    try:
        # The salt keeps the IDs from matching the old cluster's.
        cluster = Membership.initial(urls_map, f"{token}/{salt}")
    except IdExists:
        raise BackupError("two members have the same peer URLs") from None
    members = tuple(cluster.in_order())
    return {
        member.name: Identity(member.id, cluster.id, member.name, token, False, members)
        for member in members
    }


def _create(
    last: raft.Entry | raft.SnapshotMeta,
    v2: V2State,
    v3: V3State,
    ancestry: Ancestry,
    members: Iterable[tuple[Target, Identity]],
    progress: Progress,
    admit: Callable[[Iterator[bytes]], Iterator[bytes]] = iter,
) -> None:
    """Create and verify the members' data directories, from the state at the entry `last`.

    The stores are emptied, so that the verification needs no additional memory. Raises BackupError
    or OSError.
    """
    source = fingerprint(v2, v3)
    hard_state = raft.HardState(last.term, 0, last.index)
    with ExitStack() as publishing:
        staged = []
        for target, identity in members:
            applier = Applier([v2, v3], identity.cluster(), NoObserver())
            applier.ancestry = ancestry
            voters = raft.Configuration(voters=tuple(member.id for member in identity.members))
            meta = raft.SnapshotMeta(last.index, last.term, voters, last.time)
            state = raft.Recovered(identity.encode(), hard_state, meta)
            chunks = admit(with_progress(applier.capture(), progress))
            staged.append(publishing.enter_context(create(target, state, chunks)))
        v2.store.install(V2State().store)
        v3.store.install(V3State().store)
        for storage in staged:
            verify(storage, source, progress)


def digest_of(path: Path) -> str:
    """Return a checksum of a file, or of all files in a data directory except the audit log."""
    digest = hashlib.sha256()
    paths = [path] if probe.is_file(path) else sorted(probe.files_below(path))
    for each in paths:
        if each.is_relative_to(path / AUDIT_DIRECTORY):
            continue  # Moving these files away must not change the IDs of a restored cluster.
        # A running member may have deleted the file since it was listed.
        with suppress(FileNotFoundError), each.open("rb") as file:
            digest.update(hashlib.file_digest(file, "sha256").digest())
    return digest.hexdigest()[:16]
