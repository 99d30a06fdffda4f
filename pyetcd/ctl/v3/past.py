"""The commands diff and revert, which etcdctl does not have."""

from collections.abc import Iterator
from difflib import unified_diff
from typing import Final

import click

from pyetcd.client.errors import NotEtcd, Refused
from pyetcd.ctl.grammar import GoCommand, past_time, switch
from pyetcd.ctl.v3.arguments import encoded, selected
from pyetcd.ctl.v3.command import cluster_command
from pyetcd.ctl.v3.connection import ClusterClient, bad_arguments, failure
from pyetcd.ctl.v3.keys import PREFIX
from pyetcd.ctl.v3.moment import EXAMPLES, find_revision, not_offered, origin_text
from pyetcd.ctl.v3.output import show, text
from pyetcd.ctl.v3.undo import parse_revisions, undo_command
from pyetcd.v3.messages.history import (
    Change,
    CompareRequest,
    CompareResponse,
    Difference,
    Outcome,
    RevertRequest,
    RevertResponse,
)
from pyetcd.v3.messages.kv import KeyValue
from pyetcd.v3.messages.rpc import ResponseHeader

_NO_PAST: Final = ("cannot do this", "it needs a cluster of pyetcd whose members all know it")
_REASONS: Final = {
    Outcome.LEASE_ENDED: "its lease has ended",
    Outcome.IN_USE: "a program has put it with a lease since then",
    Outcome.LOCK: "it would block a lock or an election",
    Outcome.NOT_PERMITTED: "you may not write all keys of its lease",
    Outcome.CHANGED_SINCE: "it has been changed since",
}


@click.command("diff", cls=GoCommand)
@PREFIX
@past_time("--from", "start", text=f"the earlier moment: {EXAMPLES}")
@past_time("--to", "end", text="the later moment; now by default")
@cluster_command("<key>", "diff command needs one key, or --prefix and the beginning of some")
async def diff(cluster: ClusterClient, name: str, prefix: bool, start: str, end: str) -> None:
    """Show what has changed between two moments, by whom and when.

    Each key has the time, the user and the revision of its last change.
    """
    if not start:
        raise bad_arguments("--from is missing", f"write {EXAMPLES}")
    key, range_end = selected(encoded(name), b"", prefix, False)
    request = CompareRequest(
        key,
        range_end,
        await find_revision(cluster, start),
        await find_revision(cluster, end or "now"),
    )
    try:
        answer = await cluster.call(request, CompareResponse)
    except (Refused, NotEtcd) as error:
        raise not_offered(error, *_NO_PAST) from error
    lines = [line for it in answer.differences for line in _compared(it, cluster.settings.hex)]
    if answer.count > len(answer.differences):
        lines.append(f"and {answer.count - len(answer.differences)} more keys")
    show(cluster.settings, answer, lines)


def _compared(difference: Difference, as_hex: bool) -> Iterator[str]:
    before, after = difference.before, difference.after
    key = text((before or after or KeyValue()).key, as_hex)
    change = difference.change or Change()
    yield f"{key}  ({origin_text(change)}, revision {change.kv.mod_revision})"
    if before and after and before.value == after.value:
        yield "  only its lease has changed"
        return
    old, new = (
        [] if it is None else text(it.value, as_hex).splitlines() or [""] for it in (before, after)
    )
    if old == new:
        yield "  only its line ends have changed"
    # The first lines would name files, and the place of the first change.
    yield from [*unified_diff(old, new, lineterm="")][3:]


@click.command("revert", cls=GoCommand)
@PREFIX
@past_time("--to", "moment", text=f"time or revision to revert to: {EXAMPLES}")
@click.option(
    "--only",
    metavar="REVISIONS",
    help="reverse only the changes of these revisions, such as 7,9-12",
)
@switch("--dry-run", text="only show what would change")
@switch("--without-lease", text="also restore keys whose lease has ended")
@cluster_command("<key>", "revert command needs one key, or --prefix and the beginning of some")
async def revert(
    cluster: ClusterClient,
    name: str,
    prefix: bool,
    moment: str,
    only: str | None,
    dry_run: bool,
    without_lease: bool,
) -> None:
    """Restore keys to an earlier time in one atomic change.

    Keys that did not exist then are deleted. Keys that running programs have put with a lease are
    left alone. The last line of the output is a command that undoes the revert.
    """
    if not moment and only is None:
        raise bad_arguments("--to is missing", f"pass {EXAMPLES}")
    key, range_end = selected(encoded(name), b"", prefix, False)
    request = RevertRequest(key, range_end, dry_run=dry_run, without_lease=without_lease)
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
        raise bad_arguments("the keys are as they are now")
    try:
        answer = await cluster.call(request, RevertResponse)
    except (Refused, NotEtcd) as error:
        if request.only and "a revision is missing" in str(error):
            raise failure("--only requires pyetcd 1.2 or later on all members") from error
        raise not_offered(error, *_NO_PAST) from error
    show(cluster.settings, answer, _reverted(answer, request, name, cluster.settings.hex))


def _reverted(
    answer: RevertResponse, request: RevertRequest, name: str, as_hex: bool
) -> Iterator[str]:
    for it in answer.keys:
        outcome, key = Outcome(it.outcome), text(it.key, as_hex)
        if outcome in _REASONS:
            yield f"left out {key}: {_REASONS[outcome]}"
        elif request.dry_run:
            yield f"{outcome.name.lower()} {key}"
    changes = f"{answer.put} put, {answer.deleted} deleted, {answer.left_out} left out"
    if request.dry_run:
        yield f"would change: {changes}"
        return
    yield f"changed: {changes}"
    if answer.put or answer.deleted:
        revision = (answer.header or ResponseHeader()).revision
        yield f"to undo this: {undo_command(name, [revision], is_prefix=bool(request.range_end))}"


COMMANDS: Final = (diff, revert)
