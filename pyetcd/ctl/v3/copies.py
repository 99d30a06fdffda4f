"""The `cp` and `mv` commands, which etcdctl does not have."""

from collections.abc import Iterator
from itertools import groupby, islice
from typing import Any, Final

import click

from pyetcd.base.parsers.folder import as_folder
from pyetcd.ctl.grammar import GoCommand, switch
from pyetcd.ctl.v3.arguments import encoded
from pyetcd.ctl.v3.bulk import Batch, Planned, apply, preview, preview_flags
from pyetcd.ctl.v3.command import cluster_command
from pyetcd.ctl.v3.connection import ClusterClient, bad_arguments, failure
from pyetcd.ctl.v3.copy_leases import CopyLeases, is_lease_of_copy
from pyetcd.ctl.v3.keys import PREFIX
from pyetcd.ctl.v3.output import counted, header_of, quoted
from pyetcd.ctl.v3.transactions import MAX_OPERATIONS, parts, read_keys
from pyetcd.protocol.lock_keys import is_lock_key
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
    """Copy a key or a folder.

    If a key has a lease, its copy gets a lease of its own, with the time that was left. The keys of
    locks and elections are left out.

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

    A key with a lease gets a new one, with the time that was left. The keys of locks and elections
    stay in place.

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
    # A copy of such a key would take a lock, and deleting it would release one.
    locks = {kv.key for kv in kvs if is_lock_key(kv.key, kv.lease)}
    if not (kvs := [kv for kv in kvs if kv.key not in locks]):
        subject = f"all keys in {quoted(source)} belong" if prefix else f"{quoted(source)} belongs"
        raise failure(f"{subject} to locks or elections")
    copies = [
        KeyValue(target + kv.key[len(source) :], value=kv.value, lease=kv.lease) for kv in kvs
    ]
    if source == target or (
        is_move and any(kvs[0].key <= duplicate.key <= kvs[-1].key for duplicate in copies)
    ):
        raise bad_arguments(f"{quoted(target)} is the same as {quoted(source)}, or overlaps it")
    if is_move and prefix and target.startswith(source):
        raise bad_arguments(f"{quoted(target)} is the same as {quoted(source)}, or inside it")
    request = rpc.RangeRequest(copies[0].key, copies[-1].key + b"\0", revision=revision)
    # etcd 3.7 omits the leases from a listing without values.
    request.keys_only = not (with_diff or overwrite)
    existing = {kv.key: kv for kv in (await cluster.call(request, rpc.RangeResponse)).kvs}
    if not overwrite and (
        taken := next((duplicate for duplicate in copies if duplicate.key in existing), None)
    ):
        hint = "to replace existing keys, add --overwrite"
        raise failure(f"{quoted(taken.key)} exists already", hint=hint)
    in_use = {kv.key for kv in copies if _is_in_use(existing.get(kv.key))}
    leased = [(kv.key, kv.lease) for kv in copies if kv.lease and kv.key not in in_use]
    leases = CopyLeases(cluster)
    seconds = await leases.read(leased)
    for note in _notes(len(leased), seconds, len(in_use), len(locks)):
        click.echo(note, err=True)
    if dry_run or with_diff:
        plan = [
            Planned(duplicate.key, existing.get(duplicate.key), duplicate) for duplicate in copies
        ]
        plan += [Planned(kv.key, kv, None) for kv in kvs] if is_move else []
        preview(cluster.settings, plan, with_diff=with_diff)
        return
    by_original = {kv.key: duplicate for kv, duplicate in zip(kvs, copies, strict=True)}
    batches = [*_batches(found.kvs, by_original, revision, is_move=is_move, overwrite=overwrite)]
    for batch in batches:
        batch.prepare = leases.attach
        for put in batch.puts:
            put.ignore_lease = put.key in in_use
    where = f"from {quoted(source)} to {quoted(target)}"
    await apply(cluster, batches, "moved" if is_move else "copied", where)


def _is_in_use(replaced: KeyValue | None) -> bool:
    """Return whether a running program may rely on the lease of a key that a copy replaces."""
    return replaced is not None and replaced.lease != 0 and not is_lease_of_copy(replaced.lease)


def _notes(leased: int, seconds: int, in_use: int, locks: int) -> Iterator[str]:
    if leased:
        yield (
            f"new lease for {counted(leased)}, with the time that was left (at most {seconds} s);"
            " no program renews it"
        )
    if in_use:
        yield (
            f"keeping the lease of {counted(in_use)} at the target, which a program may be using;"
            " the new values expire with it"
        )
    if locks:
        yield f"leaving {counted(locks)} of locks or elections in place"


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
    kvs: list[KeyValue],
    copies: dict[bytes, KeyValue],
    revision: int,
    *,
    is_move: bool,
    overwrite: bool,
) -> Iterator[Batch]:
    """Divide a copy into transactions that fail if the keys have changed after `revision`.

    `copies` maps the original names to the copies. The other `kvs` are left alone.
    """
    originals = (kv.key for kv in kvs)
    # A key that is left alone counts towards the size, because it splits a deletion in two.
    for part in parts(copies.get(kv.key, kv) for kv in kvs):
        names = [*islice(originals, len(part))]
        if not (old := [name for name in names if name in copies]):
            continue
        batch = Batch([rpc.PutRequest(copies[name].key, copies[name].value) for name in old])
        if not overwrite:
            batch.conditions.append(_unchanged(batch.puts[0].key, batch.puts[-1].key, revision))
        if is_move:
            runs = [[*run] for is_moved, run in groupby(names, copies.__contains__) if is_moved]
            batch.conditions.append(_unchanged(old[0], old[-1], revision))
            # A range condition cannot detect deleted keys, so check that each key still exists. If
            # there are too many keys for that, `apply` detects deletions afterwards.
            if len(old) <= _MAX_GUARDED_KEYS:
                batch.conditions += map(_exists, old)
            batch.deletions += [rpc.DeleteRangeRequest(run[0], run[-1] + b"\0") for run in runs]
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
