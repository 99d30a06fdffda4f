"""Shared code for `cp`, `mv` and `import`: previews, up-front validation and undo."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import groupby, takewhile
from operator import itemgetter
from typing import Any, NamedTuple

import click

from pyetcd.client.errors import ClientError, NotEtcd, PermissionDenied, Refused, Unavailable
from pyetcd.ctl.grammar import switch
from pyetcd.ctl.settings import Settings
from pyetcd.ctl.signals import deferred_signals
from pyetcd.ctl.v3.arguments import selected
from pyetcd.ctl.v3.connection import ClusterClient, failure
from pyetcd.ctl.v3.differences import value_diff
from pyetcd.ctl.v3.moment import lacks_method
from pyetcd.ctl.v3.output import counted, header_of, key_text, quoted, text
from pyetcd.ctl.v3.transactions import MAX_BYTES, change, count_deleted
from pyetcd.ctl.v3.undo import undo_command
from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.history import RevertRequest, RevertResponse
from pyetcd.protocol.messages.kv import KeyValue


class Planned(NamedTuple):
    """A planned change to one key. `before` is None for a create; `after` is None for a delete."""

    key: bytes
    before: KeyValue | None
    after: KeyValue | None


class Applied(NamedTuple):
    """The revisions of a completed change, and the command that undoes it, if there is one."""

    revisions: list[int]
    undo: str


class _Scope(NamedTuple):
    """The key or prefix that one undo command reverts."""

    name: bytes
    is_prefix: bool


@dataclass
class Batch:
    """The operations and conditions that make up one transaction."""

    puts: list[rpc.PutRequest]
    # The sources of a move
    deletions: list[rpc.DeleteRangeRequest] = field(default_factory=list)
    conditions: list[rpc.Compare] = field(default_factory=list)
    # The keys that an import deletes. Such a batch may have no puts.
    pruned: list[bytes] = field(default_factory=list)
    # Completes the batch just before it is written
    prepare: Callable[[Batch], Awaitable[None]] | None = None

    def targets(self) -> list[bytes]:
        return [put.key for put in self.puts] + self.pruned

    def operations(self, *, with_values: bool = True) -> list[rpc.RequestOp]:
        """Return the operations. If `with_values` is false, the puts contain only their keys."""
        puts = self.puts if with_values else [rpc.PutRequest(put.key) for put in self.puts]
        return [
            *(rpc.RequestOp(request_put=put) for put in puts),
            *(rpc.RequestOp(request_delete_range=deletion) for deletion in self.deletions),
            *(
                rpc.RequestOp(request_delete_range=rpc.DeleteRangeRequest(key))
                for key in self.pruned
            ),
        ]


def preview_flags(command: Callable[..., Any]) -> Any:
    """Add the --dry-run and --diff flags. The latter is passed as `with_diff`."""
    dry_run = switch("--dry-run", text="list the keys that would change, without changing them")
    diff = switch("--diff", "with_diff", text="like --dry-run, and show how the values differ")
    return dry_run(diff(command))


def preview(settings: Settings, plan: Iterable[Planned], *, with_diff: bool) -> None:
    """Print one line per key, optionally followed by a diff of its value."""
    for key, before, after in plan:
        verb = "delete" if after is None else "create" if before is None else "change"
        click.echo(f"{verb} {key_text(key, settings.hex)}")
        for line in value_diff(before, after, as_hex=settings.hex) if with_diff else ():
            click.echo(line)
    click.echo("dry run: nothing was changed", err=True)


async def apply(
    cluster: ClusterClient,
    batches: Sequence[Batch],
    verb: str,
    where: str,
    other_undo: Callable[[list[int]], str] = lambda _: "",
) -> Applied:
    """Write the batches in order. Raises Failed or ClientError if a batch fails.

    Progress goes to stdout. A summary and an undo command go to stderr, even after a failure.
    Signals take effect only between batches, so that the undo command covers everything written.
    If the server lacks `revert`, `other_undo` provides that command, given the revisions.
    """
    await _validate(cluster, batches)
    scopes = await _undo_scopes(cluster, batches)
    if len(batches) > 1:
        total = counted(sum(len(batch.puts) for batch in batches))
        click.echo(f"writing {total} in {len(batches)} transactions", err=True)
    with deferred_signals() as check_signals:
        return await _write(
            cluster, batches, scopes, check_signals, other_undo, verb=verb, where=where
        )


async def _write(
    cluster: ClusterClient,
    batches: Sequence[Batch],
    scopes: list[_Scope],
    check_signals: Callable[[], None],
    other_undo: Callable[[list[int]], str],
    *,
    verb: str,
    where: str,
) -> Applied:
    revisions: list[int] = []
    done, has_undo, undo = 0, True, ""
    total = sum(len(planned.puts) for planned in batches)
    try:
        for batch in batches:
            check_signals()
            if batch.prepare is not None:
                await batch.prepare(batch)
            try:
                response = await change(cluster, batch.operations(), batch.conditions)
            except BaseException as error:
                if revisions and _may_be_applied(error):
                    targets = batch.targets()
                    keys = f"{counted(len(targets))}, starting at {quoted(targets[0])}"
                    doubt = f"this may also have {verb} {keys}, which the undo does not cover"
                    click.echo(f"Warning: {doubt}", err=True)
                raise
            if not response.succeeded:
                raise failure("another client has changed the keys in the meantime; try again")
            revisions.append(header_of(response).revision)
            done += len(batch.puts)
            progress = f" ({done} of {total})" if len(batches) > 1 else ""
            click.echo(f"{verb} {counted(len(batch.puts))}{progress}")
            if batch.pruned:
                click.echo(f"deleted {counted(count_deleted(response))}")
            if batch.deletions and (revived := len(batch.puts) - count_deleted(response)):
                raise failure(
                    f"another client deleted {counted(revived)} in the meantime",
                    hint="the move included deleted keys; undo it, and try again",
                )
        has_undo = await _has_undo(cluster, batches[0].targets()[0], revisions[0])
    finally:
        if revisions:
            count = counted(total) if done == total else f"only {done} of {counted(total)}"
            click.echo(f"in total, {verb} {count} {where}", err=True)
            undo = _undo(cluster.settings, scopes, revisions) if has_undo else other_undo(revisions)
            advice = f"to undo this: {undo}" if undo else "no undo: that requires pyetcd"
            click.echo(advice, err=True)
    return Applied(revisions, undo)


def _may_be_applied(error: BaseException) -> bool:
    """Return whether the outcome of a write is unknown, as after a timeout."""
    return error.maybe_done if isinstance(error, Unavailable) else not isinstance(error, Refused)


def common_folder(keys: Sequence[bytes]) -> bytes:
    """Return the deepest folder that contains all the keys, or b"" if there is none."""
    common = _common_prefix(keys)
    return common[: common.rfind(b"/") + 1]


def _common_prefix(keys: Sequence[bytes]) -> bytes:
    pairs = zip(min(keys), max(keys), strict=False)
    return bytes(byte for byte, _ in takewhile(lambda pair: pair[0] == pair[1], pairs))


async def _validate(cluster: ClusterClient, batches: Sequence[Batch]) -> None:
    """Have the cluster check sizes and permissions up front, to avoid failing halfway through.

    Each batch is sent with a condition that is never true, so nothing is written. Errors are still
    reported, because members validate a transaction before they evaluate its condition.
    """
    largest = max(batches, key=lambda batch: sum(map(_size, batch.puts)))
    if len(batches) == 1 and sum(map(_size, largest.puts)) < MAX_BYTES:
        return
    for batch in batches:
        never = rpc.Compare(rpc.CompareResult.LESS, key=batch.targets()[0], version=0)
        try:
            await change(cluster, batch.operations(with_values=batch is largest), [never])
        except ClientError as error:
            hint = "nothing was changed"
            if batch is largest and batch.puts:
                put = max(batch.puts, key=_size)
                hint += f"; the largest key is {quoted(put.key)}, with {_size(put):,} bytes"
            raise failure(error, hint=hint) from error


def _size(put: rpc.PutRequest) -> int:
    return len(put.key) + len(put.value)


async def _has_undo(cluster: ClusterClient, key: bytes, revision: int) -> bool:
    """Return whether the server supports `revert --only`, which etcd lacks."""
    try:
        await cluster.call(RevertRequest(key, dry_run=True, only=[revision]), RevertResponse)
    except (ClientError, TimeoutError) as error:
        return not (isinstance(error, Refused | NotEtcd) and lacks_method(error))
    return True


async def _undo_scopes(cluster: ClusterClient, batches: Sequence[Batch]) -> list[_Scope]:
    """Return the keys or prefixes that an undo must revert, one for each undo command."""
    written = [key for batch in batches for key in batch.targets()]
    # The first and last key of each deleted range. `range_end` is the last key plus a zero byte.
    deleted = [
        key for batch in batches for d in batch.deletions for key in (d.key, d.range_end[:-1])
    ]
    settings = cluster.settings
    scope = _scope(deleted + written)
    if not (settings.user or settings.cert or settings.auth_jwt_token):
        return [scope._replace(name=common_folder([scope.name])) if scope.is_prefix else scope]
    if deleted and not await _is_denied(cluster, scope.name):
        return [scope]
    # If the user lacks permission for a common prefix, split it into longer prefixes. List a move's
    # source first, because revert won't delete a renamed key until its old name is restored.
    scopes = [_scope(deleted)] if deleted else []
    pending = [sorted(written)]
    while pending:
        keys = pending.pop()
        scope = _scope(keys)
        at = len(scope.name)
        groups = [[*group] for _, group in groupby(keys, itemgetter(slice(at, at + 1)))]
        if len(groups) > 1 and await _is_denied(cluster, scope.name):
            pending += reversed(groups)
        else:
            scopes.append(scope)
    return scopes


def _scope(keys: Sequence[bytes]) -> _Scope:
    """Return the key if there is only one, or else the keys' longest common prefix."""
    # Stop at the first zero byte, because the undo command's arguments cannot contain one.
    name = _common_prefix(keys).partition(b"\0")[0]
    return _Scope(name, is_prefix=len(set(keys)) > 1 or b"\0" in keys[0])


async def _is_denied(cluster: ClusterClient, prefix: bytes) -> bool:
    """Return whether the user lacks the permission to revert a prefix.

    This sends a revert request with no revision, which changes nothing: members check the
    permission first, and then reject the request as incomplete.
    """
    try:
        await cluster.call(RevertRequest(*selected(prefix, prefix=True)), RevertResponse)
    except (Refused, NotEtcd) as error:
        return isinstance(error, PermissionDenied)
    return False


def _undo(settings: Settings, scopes: list[_Scope], revisions: list[int]) -> str:
    return " && ".join(
        undo_command(text(name), revisions, is_prefix=is_prefix, settings=settings)
        for name, is_prefix in scopes
    )
