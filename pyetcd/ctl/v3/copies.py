"""The `cp` and `mv` commands, which etcdctl does not have."""

from collections.abc import Iterator
from typing import Any, Final

import click

from pyetcd.base.parsers.folder import as_folder
from pyetcd.ctl.grammar import GoCommand, switch
from pyetcd.ctl.v3.arguments import encoded
from pyetcd.ctl.v3.bulk import Batch, Planned, apply, preview, preview_flags
from pyetcd.ctl.v3.command import cluster_command
from pyetcd.ctl.v3.connection import ClusterClient, bad_arguments, failure
from pyetcd.ctl.v3.keys import PREFIX
from pyetcd.ctl.v3.output import header_of, quoted
from pyetcd.ctl.v3.transactions import MAX_OPERATIONS, parts, read_keys
from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.kv import KeyValue

_OVERWRITE: Final = switch("--overwrite", text="also replace existing keys")
_LITERAL: Final = switch("--literal", text="use both names exactly as typed, not as folders")
_WRONG: Final = "{} command needs the old and the new name"
# The maximum number of keys whose existence a move can check in one transaction. Each key takes one
# condition, and the source and target ranges take two more.
_MAX_GUARDED_KEYS: Final = MAX_OPERATIONS - 2


@click.command("cp", cls=GoCommand)
@PREFIX
@_OVERWRITE
@_LITERAL
@preview_flags
@cluster_command("<key> <new_key>", _WRONG.format("cp"), limited=False)
async def copy(cluster: ClusterClient, old: str, new: str, **flags: Any) -> None:
    """Copy a key with its lease, or a folder.

    The copy is atomic for up to 4,000 keys and 1 MiB. A command that undoes the change is printed
    on stderr.

    Example: pyetcdctl cp --prefix /app/ /backup/
    """
    await _copy(cluster, encoded(old), encoded(new), is_move=False, **flags)


@click.command("mv", cls=GoCommand)
@PREFIX
@_OVERWRITE
@_LITERAL
@preview_flags
@cluster_command("<key> <new_key>", _WRONG.format("mv"), limited=False)
async def move(cluster: ClusterClient, old: str, new: str, **flags: Any) -> None:
    """Rename a key or a folder.

    The change is atomic for up to 4,000 keys and 1 MiB. A command that undoes it is printed on
    stderr.

    Example: pyetcdctl mv --prefix /app/ /old/
    """
    await _copy(cluster, encoded(old), encoded(new), is_move=True, **flags)


async def _copy(
    cluster: ClusterClient,
    source: bytes,
    target: bytes,
    *,
    is_move: bool,
    prefix: bool,
    overwrite: bool,
    literal: bool,
    dry_run: bool,
    with_diff: bool,
) -> None:
    found = await read_keys(cluster, source, prefix=prefix)
    kvs, revision = found.kvs, header_of(found).revision
    if not literal:
        target = _target_prefix(source, target, kvs) if prefix else _target_key(source, target)
    copies = [
        KeyValue(target + kv.key[len(source) :], value=kv.value, lease=kv.lease) for kv in kvs
    ]
    if source == target or (
        is_move and any(kvs[0].key <= duplicate.key <= kvs[-1].key for duplicate in copies)
    ):
        raise bad_arguments(f"{quoted(target)} is the same as {quoted(source)}, or overlaps it")
    if is_move and prefix and target.startswith(source):
        raise bad_arguments(f"{quoted(target)} is the same as {quoted(source)}, or inside it")
    existing: dict[bytes, KeyValue] = {}
    if dry_run or with_diff or not overwrite:
        request = rpc.RangeRequest(copies[0].key, copies[-1].key + b"\0", revision=revision)
        request.keys_only = not with_diff
        existing = {kv.key: kv for kv in (await cluster.call(request, rpc.RangeResponse)).kvs}
    if not overwrite and (
        taken := next((duplicate for duplicate in copies if duplicate.key in existing), None)
    ):
        hint = "to replace existing keys, add --overwrite"
        raise failure(f"{quoted(taken.key)} exists already", hint=hint)
    if dry_run or with_diff:
        plan = [
            Planned(duplicate.key, existing.get(duplicate.key), duplicate) for duplicate in copies
        ]
        plan += [Planned(kv.key, kv, None) for kv in kvs] if is_move else []
        preview(cluster.settings, plan, with_diff=with_diff)
        return
    batches = [*_batches(kvs, copies, revision, is_move=is_move, overwrite=overwrite)]
    where = f"from {quoted(source)} to {quoted(target)}"
    await apply(cluster, batches, "moved" if is_move else "copied", where)


def _target_key(source: bytes, target: bytes) -> bytes:
    """Return a key's new name. As with files, a key copied into a folder keeps its base name."""
    return target + source.rpartition(b"/")[2] if target.endswith(b"/") else target


def _target_prefix(source: bytes, target: bytes, kvs: list[KeyValue]) -> bytes:
    """Return the prefix that replaces `source`, adjusted so that a folder maps to a folder.

    Raises Failed if `source` names a key or folder but also matches keys outside that folder.
    """
    if source.endswith(b"/"):
        return as_folder(target)
    folder = as_folder(source)
    if folder == source:
        return target
    neighbors = [kv.key for kv in kvs if kv.key != source and not kv.key.startswith(folder)]
    if not neighbors:
        # In each key, `source` is followed by a slash, so drop the target's trailing slash.
        return target.removesuffix(b"/") if kvs[-1].key != source else _target_key(source, target)
    example = f"{quoted(neighbors[0])} to {quoted(target + neighbors[0][len(source) :])}"
    if len(neighbors) < len(kvs):
        hint = f"use {quoted(folder)} for only the folder, or add --literal for every match"
        raise bad_arguments(f"the prefix {quoted(source)} would also take {example}", hint)
    click.echo(f"Warning: the prefix is not a folder, so this takes {example}", err=True)
    return target


def _batches(
    kvs: list[KeyValue], copies: list[KeyValue], revision: int, *, is_move: bool, overwrite: bool
) -> Iterator[Batch]:
    """Divide a copy into transactions that fail if the keys have changed after `revision`."""
    originals = iter(kvs)
    for part in parts(copies):
        batch = Batch([rpc.PutRequest(kv.key, kv.value, kv.lease) for kv in part])
        if not overwrite:
            batch.conditions.append(_unchanged(part[0].key, part[-1].key, revision))
        if is_move:
            old = [next(originals).key for _ in part]
            batch.conditions.append(_unchanged(old[0], old[-1], revision))
            # A range condition cannot detect deleted keys, so check that each key still exists. If
            # there are too many keys for that, `apply` detects deletions afterwards.
            if len(old) <= _MAX_GUARDED_KEYS:
                batch.conditions += map(_exists, old)
            batch.deletions.append(rpc.DeleteRangeRequest(old[0], old[-1] + b"\0"))
        yield batch


def _exists(key: bytes) -> rpc.Compare:
    return rpc.Compare(rpc.CompareResult.GREATER, key=key, version=0)


def _unchanged(first: bytes, last: bytes, revision: int) -> rpc.Compare:
    """Return a condition that no key from `first` to `last` changed after `revision`."""
    return rpc.Compare(
        rpc.CompareResult.LESS,
        rpc.CompareTarget.MOD,
        first,
        mod_revision=revision + 1,
        range_end=last + b"\0",
    )
