"""The `revert` command, which etcdctl does not have."""

import sys
from collections.abc import Iterator
from typing import Final

import click

from pyetcd.base.parsers.folder import as_folder
from pyetcd.client.errors import NotEtcd, Refused
from pyetcd.ctl.grammar import GoCommand, past_time, switch
from pyetcd.ctl.settings import Settings
from pyetcd.ctl.v3.arguments import encoded, selected
from pyetcd.ctl.v3.bulk import preview_flags
from pyetcd.ctl.v3.command import cluster_command
from pyetcd.ctl.v3.connection import ClusterClient, bad_arguments, failure
from pyetcd.ctl.v3.differences import value_diff
from pyetcd.ctl.v3.keys import PREFIX
from pyetcd.ctl.v3.moment import EXAMPLES, NO_PAST, find_revision, not_offered
from pyetcd.ctl.v3.neighbors import neighbor_ranges, warn_about
from pyetcd.ctl.v3.output import counted, header_of, key_text, quoted, show
from pyetcd.ctl.v3.transactions import read_each
from pyetcd.ctl.v3.undo import parse_revisions, undo_command
from pyetcd.protocol.messages.history import (
    ChangesRequest,
    ChangesResponse,
    Outcome,
    RevertRequest,
    RevertResponse,
)
from pyetcd.protocol.messages.rpc import RangeRequest, RangeResponse

_REASONS: Final = {
    Outcome.LEASE_ENDED: "its lease has ended",
    Outcome.IN_USE: "a program has put it with a lease since then",
    Outcome.LOCK: "it would block a lock or an election",
    Outcome.NOT_PERMITTED: "you may not write all keys of its lease",
    Outcome.CHANGED_SINCE: "it has been changed since",
}


@click.command("revert", cls=GoCommand)
@PREFIX
@past_time("--to", "moment", text=f"what to revert to: {EXAMPLES}")
@click.option(
    "--only",
    metavar="REVISIONS",
    help="reverse only the changes of these revisions, such as 7,9-12",
)
@preview_flags
@switch("--without-lease", text="also restore keys whose lease has expired")
@switch("--literal", text="do not ask if the prefix also matches keys outside its folder")
@cluster_command(
    "<key>", "revert command needs one key, or --prefix and the beginning of some", limited=False
)
async def revert(
    cluster: ClusterClient,
    name: str,
    prefix: bool,
    moment: str,
    only: str | None,
    dry_run: bool,
    with_diff: bool,
    without_lease: bool,
    literal: bool,
) -> None:
    """Atomically revert keys to an earlier time or revision.

    Keys that did not exist then are deleted. Keys that running programs have written with a lease
    are left unchanged. The last line of the output is a command that undoes the revert. The
    exit code is 1 if --only leaves out any key, or if a renamed key has to keep its new name.
    """
    if not moment and only is None:
        raise bad_arguments("--to is missing", f"pass {EXAMPLES}")
    key, range_end = selected(encoded(name), prefix=prefix)
    request = RevertRequest(
        key, range_end, dry_run=dry_run or with_diff, without_lease=without_lease
    )
    revision = await find_revision(cluster, moment, is_reported=True) if moment else 0
    if only is not None:
        request.only = parse_revisions(only)
        if request.only[0] <= revision:
            raise bad_arguments(
                f"--only {only} includes revisions that are not after --to {moment}"
            )
    elif revision:
        request.revision = revision
    else:
        raise bad_arguments(
            f'--to "{moment}" means now, so nothing would change', f"pass {EXAMPLES}"
        )
    try:
        if prefix and not literal:
            await _check_neighbors(cluster, encoded(name), request)
        answer = await cluster.call(request, RevertResponse)
    except (Refused, NotEtcd) as error:
        raise not_offered(error, *NO_PAST) from error
    diffs = await _diffs(cluster, request, answer) if with_diff else {}
    show(cluster.settings, answer, _reverted(answer, request, name, cluster.settings, diffs))
    is_empty = not (answer.put or answer.deleted or answer.left_out)
    if is_empty and not prefix and await _is_folder(cluster, key):
        click.echo("Warning: this selects a single key; for the folder, add --prefix", err=True)
    is_partial = (
        answer.left_out if request.only else any(reverted.renamed_from for reverted in answer.keys)
    )
    if is_partial and not request.dry_run:
        names = f"{counted(answer.left_out)}, such as" if answer.left_out > 1 else "the key"
        raise failure(f"the revert is incomplete: it left out {names} {quoted(answer.keys[0].key)}")


async def _check_neighbors(cluster: ClusterClient, prefix: bytes, request: RevertRequest) -> None:
    """Warn if reverting `prefix` would also change keys outside its folder.

    On a terminal, also ask for confirmation, and raise Failed if the user declines. If the folder
    has no keys and the revert would restore none, the prefix cannot have meant the folder.
    """
    keys, count = [], 0
    for key_range in neighbor_ranges(prefix):
        found = await _preview(cluster, request, key_range)
        # Count renamed keys too. This dry run covers only part of the prefix and may leave them
        # out, whereas the real revert may restore their old names and so undo the renames.
        keys += [
            reverted.key
            for reverted in found.keys
            if reverted.outcome not in _REASONS or reverted.renamed_from
        ]
        count += (
            found.put + found.deleted + sum(bool(reverted.renamed_from) for reverted in found.keys)
        )
    if not count:
        return
    if not await _is_folder(cluster, prefix):
        folder = await _preview(cluster, request, selected(as_folder(prefix), prefix=True))
        if not folder.keys:
            return
    warn_about(prefix, "also reverts", keys, count)
    if not request.dry_run and sys.stdin.isatty() and sys.stderr.isatty():
        click.echo("Revert these too? [y/N] ", err=True, nl=False)
        if sys.stdin.readline().strip().lower() not in ("y", "yes"):
            hint = f"use {quoted(as_folder(prefix))} for only the folder, or add --literal"
            raise failure("nothing was changed", hint=f"{hint} for every match")


async def _preview(
    cluster: ClusterClient, request: RevertRequest, key_range: tuple[bytes, bytes]
) -> RevertResponse:
    """Return what `request` would do to a part of its keys."""
    part = RevertRequest.decode(request.encode())
    part.key, part.range_end, part.dry_run = *key_range, True
    return await cluster.call(part, RevertResponse)


async def _is_folder(cluster: ClusterClient, key: bytes) -> bool:
    """Return whether `key` ends with a separator, or the user can read keys below it."""
    if (folder := as_folder(key)) == key:
        return True
    request = RangeRequest(*selected(folder, prefix=True), count_only=True)
    try:
        return (await cluster.call(request, RangeResponse)).count > 0
    except Refused:
        return False


async def _diffs(
    cluster: ClusterClient, request: RevertRequest, response: RevertResponse
) -> dict[bytes, list[str]]:
    """Return a diff for each key that a dry run reports as changed."""
    keys = [reverted.key for reverted in response.keys if reverted.outcome not in _REASONS]
    now = header_of(response).revision
    current = await read_each(cluster, keys, now)
    restored = await read_each(cluster, keys, request.revision or request.only[0] - 1)
    undone = set(request.only)
    if undone and request.only[-1] - request.only[0] >= len(undone):
        # The revisions to undo are not contiguous, so a key's last surviving change may lie between
        # them. In that case, the key reverts to the value that this change left.
        for key in keys:
            changes = ChangesRequest(key, min_revision=request.only[0], keys_only=True)
            events = (await cluster.call(changes, ChangesResponse)).events
            if kept := {event.kv.mod_revision for event in events} - undone:
                restored.pop(key, None)
                restored |= await read_each(cluster, [key], max(kept))
    as_hex = cluster.settings.hex
    return {
        changed: [*value_diff(current.get(changed), restored.get(changed), as_hex=as_hex)]
        for changed in keys
    }


def _reverted(
    answer: RevertResponse,
    request: RevertRequest,
    name: str,
    settings: Settings,
    diffs: dict[bytes, list[str]],
) -> Iterator[str]:
    for reverted in answer.keys:
        outcome, key = Outcome(reverted.outcome), key_text(reverted.key, settings.hex)
        if reverted.renamed_from:
            old = key_text(reverted.renamed_from, settings.hex)
            yield f"left out {key}: it has the value of {old}, which was not restored"
        elif outcome in _REASONS:
            yield f"left out {key}: {_REASONS[outcome]}"
        elif request.dry_run:
            yield f"{outcome.name.lower()} {key}"
            yield from diffs.get(reverted.key, ())
    changes = f"{answer.put} put, {answer.deleted} deleted, {answer.left_out} left out"
    if request.dry_run:
        yield f"would change: {changes}"
        return
    yield f"changed: {changes}"
    if answer.put or answer.deleted:
        revision = header_of(answer).revision
        undo = undo_command(name, [revision], is_prefix=bool(request.range_end), settings=settings)
        yield f"to undo this: {undo}"
