"""Copies keys from one cluster to another."""

import asyncio
import re
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

import click

from pyetcd.base.step_size import StepSize
from pyetcd.client.errors import PermissionDenied, Refused, RevisionCompacted, Unavailable
from pyetcd.client.v3.watch import Batch, EventStream
from pyetcd.client.v3.watch_connection import Compacted, Disconnected
from pyetcd.client.v3.wire import prefix_end
from pyetcd.ctl.v3.arguments import encoded
from pyetcd.ctl.v3.connection import ClusterClient, failure
from pyetcd.ctl.v3.mirror.changes import PROGRESS_KEYS, Progress, Step, joined
from pyetcd.ctl.v3.neighbors import warn_about_neighbors
from pyetcd.ctl.v3.output import header_of, quoted, text
from pyetcd.ctl.v3.transactions import nested
from pyetcd.protocol.lock_keys import is_lock_key
from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.lease import (
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseRevokeRequest,
    LeaseRevokeResponse,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)

# Keys per read request, kept low because each value can exceed 1 MB.
_PAGE_KEYS: Final[StepSize] = 100
# The delay before reconnecting
_RETRY_SECONDS: Final = 1.0
# The TTL of the probe lease that detects whether source and destination are the same cluster
_LEASE_SECONDS: Final = 10
_UNCHECKED: Final = (
    f"Warning: the user may not read {PROGRESS_KEYS.decode()} on the source, so a mirror in the"
    " opposite direction would go unnoticed; to check for one, grant read access to that prefix"
)
_SKIPS_LOCKS: Final = "leaving out the keys of locks and elections, such as {key}"
# The HTTP status of errors such as "too many requests" and "database space exceeded"
_EXHAUSTED: Final = 429


class _Overtaken(Exception):
    """Another process, or an earlier attempt by this process, has changed the saved progress."""


class _DestinationUnavailable(Unavailable):
    """The destination is unreachable, so any advice must name its flags, not the source's."""

    @property
    def lines(self) -> list[str]:
        return [re.sub(r"--(cacert|cert|key)\b", r"--dest-\1", line) for line in super().lines]


@dataclass(frozen=True, slots=True)
class Keys:
    """The keys under a prefix in one cluster. A key's *name* is the part after the prefix."""

    cluster: ClusterClient
    prefix: bytes
    is_destination: bool = False

    def range_from(self, name: bytes) -> tuple[bytes, bytes]:
        """Return the key range from `name` to the end of the prefix."""
        # There is no empty key, so the range of all keys starts at a zero byte.
        return self.prefix + name or b"\0", prefix_end(self.prefix)

    def name_of(self, key: bytes) -> bytes:
        return key[len(self.prefix) :]

    async def read(
        self, name: bytes, revision: int = 0
    ) -> tuple[dict[bytes, KeyValue], bytes | None]:
        """Return (keys_by_name, next_name) for the page of keys that starts at `name`.

        `next_name` is None on the last page. Raises RevisionCompacted if `revision` is gone.
        """
        request = rpc.RangeRequest(*self.range_from(name), limit=_PAGE_KEYS, revision=revision)
        answer = await self.ask(request)
        found = {self.name_of(kv.key): kv for kv in answer.kvs if not _is_progress(kv.key)}
        return found, self.name_of(answer.kvs[-1].key) + b"\0" if answer.more else None

    async def has_any(self, first: bytes, last: bytes, revision: int) -> bool:
        """Return whether any key from `first` to `last` exists at `revision`."""
        start, end = self.prefix + first, self.prefix + last + b"\0"
        request = rpc.RangeRequest(start, end, limit=1, revision=revision, keys_only=True)
        return bool((await self.ask(request)).kvs)

    async def ask(self, request: rpc.RangeRequest) -> rpc.RangeResponse:
        """Send a range request. Raises RevisionCompacted if its revision has been compacted.

        A permanent refusal by the destination is raised as Failed, with a hint that says so.
        """
        try:
            return await self.cluster.call(request, rpc.RangeResponse)
        except Refused as error:
            if self.is_destination and not _is_temporary(error):
                hint = "this error comes from the destination"
                if not error.hint:
                    hint += "; check --dest-user or --dest-auth-jwt-token"
                raise failure(error, hint=hint) from error
            raise


class Mirror:
    """Copies the keys under a prefix, and then every later change to them."""

    def __init__(
        self,
        source: Keys,
        destination: Keys,
        *,
        max_operations: int,
        overwrite: bool,
        once: bool,
    ) -> None:
        """Create a mirror. If `once` is true, it stops as soon as the destination has all keys.

        If `overwrite` is true, the mirror may replace destination keys that it did not copy.
        """
        self._source = source
        self._destination = destination
        self._max_operations = max_operations
        self._overwrite = overwrite
        self._once = once
        # Whether to compare all keys, instead of following the changes
        self._starts_over = once
        self._progress_key = PROGRESS_KEYS + destination.prefix
        # The destination revision at which the progress was last saved, or 0
        self._saved_at = 0
        self._has_saved = False
        self._has_warned = False
        self._has_met_lock = False
        # The last error reported. It is "" initially, and None while the mirror is healthy.
        self._problem: str | None = ""

    async def run(self) -> None:
        """Copy all keys, then follow the changes. Permanent errors raise Failed or ClientError."""
        while True:
            try:
                progress = await self._resume()
                if progress.copied_to is not None:
                    progress = await self._copy(progress)
                if self._once:
                    return
                await self._follow(progress)
            except RevisionCompacted, Compacted:
                click.echo("the source has compacted the next revision: comparing all keys")
                self._starts_over = True
            except _Overtaken:
                pass  # Continue from the saved progress.
            except Disconnected as error:
                if str(error):
                    self._report(error)
            except Unavailable as error:
                if self._once and self._problem == "":
                    raise  # A cluster is unreachable at startup, so its address may be wrong.
                self._report(error)
            except Refused as error:
                if not _is_temporary(error):
                    raise
                self._report(error)
            await asyncio.sleep(_RETRY_SECONDS)

    def _report(self, error: Exception) -> None:
        if str(error) != self._problem:
            click.echo(f"{error}; trying again", err=True)
        self._problem = str(error)

    # ------------------------------------------------------------------------------------- progress

    async def _resume(self) -> Progress:
        """Return the saved progress, first resetting it if a full copy is needed.

        Raises Failed if mirroring would be unsafe or the destination permanently refuses a request.
        """
        try:
            saved = await self._destination.ask(rpc.RangeRequest(self._progress_key))
        except Unavailable as error:
            raise _DestinationUnavailable(error.attempts) from error
        progress = _progress_in(saved.kvs[0]) if saved.kvs else None
        self._saved_at = saved.kvs[0].mod_revision if saved.kvs else 0
        header = await self._check_source(saved.header)
        if progress is None or not progress.is_of(header.cluster_id, self._source.prefix):
            if saved.header is not None and saved.header.cluster_id == header.cluster_id:
                await self._check_clusters()
            await self._check_destination()
            await warn_about_neighbors(self._source.cluster, self._source.prefix, "also copies")
            self._starts_over = True
        elif progress.revision > header.revision:
            click.echo("the source has lost revisions: comparing all keys")
            self._starts_over = True
        if progress is None or self._starts_over:
            progress = Progress(header.cluster_id, self._source.prefix, header.revision, b"")
            await self._save(Step({}, progress))
            self._starts_over = False
            # Check again, in case a mirror in the opposite direction started at the same time.
            await self._check_source(saved.header)
        if self._problem is not None:
            action = "following the changes since" if progress.copied_to is None else "copying"
            click.echo(f"{action} revision {progress.revision}")
            self._problem = None
        return progress

    async def _check_source(self, destination: rpc.ResponseHeader | None) -> rpc.ResponseHeader:
        """Return the source's response header, which holds its cluster ID and revision.

        Raises Failed if another mirror copies the same keys from the destination to the source,
        because the two mirrors would copy each change back and forth forever. If the user may not
        read the source's progress keys, this prints a warning instead.
        """
        request = rpc.RangeRequest(PROGRESS_KEYS, prefix_end(PROGRESS_KEYS))
        try:
            answer = await self._source.cluster.call(request, rpc.RangeResponse)
        except PermissionDenied:
            # This read fails too if the user may not read the mirrored keys either.
            request = rpc.RangeRequest(*self._source.range_from(b""), limit=1, keys_only=True)
            header = header_of(await self._source.ask(request))
            if not self._has_warned:
                click.echo(_UNCHECKED, err=True)
            self._has_warned = True
            return header
        for kv in answer.kvs:
            other = _progress_in(kv)
            if (
                destination is not None
                and other.cluster_id == destination.cluster_id
                and _overlap(other.prefix, self._destination.prefix)
                and _overlap(kv.key.removeprefix(PROGRESS_KEYS), self._source.prefix)
            ):
                raise failure(
                    "the source is the destination, or a copy of it; if that mirror has stopped,"
                    f" delete the key {text(kv.key)} of the source"
                )
        return header_of(answer)

    async def _check_clusters(self) -> None:
        """Raise Failed if the mirror would copy its own output.

        Comparing cluster IDs is not enough, because two clusters on different machines have the
        same ID if their members use the same URLs. Instead, this grants a lease on the destination
        and checks whether the source sees that lease.
        """
        if not _overlap(self._source.prefix, self._destination.prefix):
            return
        source, destination = self._source.cluster, self._destination.cluster
        lease = await destination.call(LeaseGrantRequest(_LEASE_SECONDS), LeaseGrantResponse)
        found = await source.call(LeaseTimeToLiveRequest(lease.ID), LeaseTimeToLiveResponse)
        await destination.call(LeaseRevokeRequest(lease.ID), LeaseRevokeResponse)
        if found.TTL >= 0:
            raise failure(
                "the source is the destination; to copy keys within a cluster, choose a --prefix"
                " and a --dest-prefix that do not overlap"
            )

    async def _check_destination(self) -> None:
        """Raise Failed if the progress key was deleted, or existing keys would be overwritten."""
        if self._has_saved:
            raise failure(f"the mirror has stopped because {text(self._progress_key)} was deleted")
        found, following = await self._destination.read(b"")
        while not found and following is not None:  # The page had only progress keys.
            found, following = await self._destination.read(following)
        if found and not self._overwrite:
            raise failure(
                "the destination has other keys; pass --overwrite to replace them, or choose a"
                " --dest-prefix"
            )
        if found:
            cluster, prefix = self._destination.cluster, self._destination.prefix
            verb = "of the destination also replaces"
            await warn_about_neighbors(cluster, prefix, verb, needs_folder=False)

    async def _save(self, step: Step) -> None:
        """Apply a step to the destination, and save the progress in the same transaction.

        Raises _Overtaken if the saved progress has changed since this process last saw it.
        """
        is_unchanged = rpc.Compare(
            target=rpc.CompareTarget.MOD, key=self._progress_key, mod_revision=self._saved_at
        )
        save = rpc.RequestOp(request_put=rpc.PutRequest(self._progress_key, step.progress.encode()))
        request = rpc.TxnRequest([is_unchanged], [*await self._operations(step), save])
        try:
            answer = await self._destination.cluster.call(request, rpc.TxnResponse)
        except Refused as error:
            if _is_temporary(error):
                raise
            what = f"the destination refuses the changes of revision {step.progress.revision}"
            raise failure(f"{what}: {error}") from error
        if not answer.succeeded:
            raise _Overtaken
        self._saved_at = header_of(answer).revision
        self._has_saved = True

    async def _operations(self, step: Step) -> list[rpc.RequestOp]:
        """Return the operations that apply `step`. Raises Failed if they exceed one transaction."""
        changes, revision = step.changes, step.progress.revision
        operations = nested([*map(self._operation, changes.items())], self._max_operations)
        if operations is None:
            puts = [self._operation(change) for change in changes.items() if change[1] is not None]
            deleted = sorted(name for name, value in changes.items() if value is None)
            ranges = await self._deleted_ranges(deleted, revision)
            operations = nested([*puts, *ranges], self._max_operations)
        if operations is None:
            raise failure(
                f"revision {revision} changes {len(changes)} keys, which are too many for one"
                " transaction of the destination; start its members and this command with a higher"
                f" --max-txn-ops than {self._max_operations}"
            )
        return operations

    def _operation(self, change: tuple[bytes, bytes | None]) -> rpc.RequestOp:
        name, value = change
        key = self._destination.prefix + name
        if value is None:
            return rpc.RequestOp(request_delete_range=rpc.DeleteRangeRequest(key))
        return rpc.RequestOp(request_put=rpc.PutRequest(key, value))

    async def _deleted_ranges(self, names: list[bytes], revision: int) -> list[rpc.RequestOp]:
        """Return a few range deletions that cover `names` but no key that exists at `revision`."""
        if not names:
            return []
        first, last = names[0], names[-1]
        prefix = self._destination.prefix
        has_progress = prefix + first < PROGRESS_KEYS < prefix + last
        if first == last or not (has_progress or await self._source.has_any(first, last, revision)):
            deletion = rpc.DeleteRangeRequest(prefix + first, prefix + last + b"\0")
            return [rpc.RequestOp(request_delete_range=deletion)]
        half = len(names) // 2
        return [
            *await self._deleted_ranges(names[:half], revision),
            *await self._deleted_ranges(names[half:], revision),
        ]

    # -------------------------------------------------------------------------------------- copying

    async def _copy(self, progress: Progress) -> Progress:
        """Make the destination match the source at `progress.revision`, unless it is compacted."""
        start = progress.copied_to
        while start is not None:
            originals, source_end = await self._source.read(start, progress.revision)
            copies, destination_end = await self._destination.read(start)
            wanted = {
                name: kv.value for name, kv in originals.items() if self._admits(kv.key, kv.lease)
            }
            found = {name: kv.value for name, kv in copies.items()}
            # Compare only the range of names that both pages cover.
            end = min(
                (bound for bound in (source_end, destination_end) if bound is not None),
                default=None,
            )
            names = (
                key for key in sorted(wanted.keys() | found.keys()) if end is None or key < end
            )
            steps = [
                Step({name: wanted.get(name)}, replace(progress, copied_to=name + b"\0"))
                for name in names
                if wanted.get(name) != found.get(name)
            ]
            progress = replace(progress, copied_to=end)
            for step in joined([*steps, Step({}, progress)], self._max_operations):
                await self._save(step)
            start = end
        click.echo(f"the destination has all keys of revision {progress.revision}")
        return progress

    async def _follow(self, progress: Progress) -> None:
        """Copy changes. Raises Disconnected, or Compacted if a needed revision is gone."""
        keys = self._source.range_from(b"")
        # The watch must not reconnect, because the address may lead to another cluster by then,
        # which only `_resume` would notice.
        gateway = self._source.cluster.gateway
        async with EventStream(gateway, keys, after=progress.revision, reconnects=False) as stream:
            while True:
                # Save progress notifications too, so that an idle mirror's revision keeps advancing
                # and does not fall behind the source's compaction.
                await stream.wait(progress=True)
                steps = []
                # Batch any changes that have queued up in the meantime.
                with suppress(IndexError):
                    while True:
                        steps.append(self._step(stream.pop_batch(progress=True), progress))
                for step in joined(steps, self._max_operations):
                    await self._save(step)

    def _step(self, batch: Batch, progress: Progress) -> Step:
        changes = {
            self._source.name_of(key): None if event.is_deletion else event.kv.value
            for event in batch.events
            if not _is_progress(key := encoded(event.kv.key)) and self._admits(key, event.kv.lease)
        }
        return Step(changes, replace(progress, revision=batch.revision))

    def _admits(self, key: bytes, lease: int) -> bool:
        """Return whether to copy a key. A copied lock would stay held if the mirror stopped."""
        if not is_lock_key(key, lease):
            return True
        if not self._has_met_lock:
            self._has_met_lock = True
            click.echo(_SKIPS_LOCKS.format(key=quoted(key)), err=True)
        return False


def _progress_in(kv: KeyValue) -> Progress:
    try:
        return Progress.decode(kv.value)
    except ValueError as error:
        raise failure(f"{text(kv.key)} is not a valid progress record; delete this key") from error


def _is_progress(key: bytes) -> bool:
    return key.startswith(PROGRESS_KEYS)


def _overlap(prefix: bytes, other: bytes) -> bool:
    """Return whether a key can have both prefixes."""
    return prefix.startswith(other) or other.startswith(prefix)


def _is_temporary(error: Refused) -> bool:
    return error.status >= 500 or error.status == _EXHAUSTED
