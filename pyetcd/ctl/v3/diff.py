"""The `diff` command, which etcdctl does not have."""

import sys
from collections.abc import Iterator

import click

from pyetcd.base.parsers.folder import as_folder
from pyetcd.client.errors import NotEtcd, Refused
from pyetcd.ctl.grammar import GoCommand, arguments, past_time
from pyetcd.ctl.settings import Settings, pass_settings
from pyetcd.ctl.v3.arguments import encoded, selected
from pyetcd.ctl.v3.connection import ClusterClient, bad_arguments, failure, with_cluster
from pyetcd.ctl.v3.differences import value_diff
from pyetcd.ctl.v3.keys import PREFIX
from pyetcd.ctl.v3.moment import EXAMPLES, NO_PAST, find_revision, not_offered, origin_text
from pyetcd.ctl.v3.output import key_text, quoted, show
from pyetcd.protocol.messages.history import (
    CompareRequest,
    CompareResponse,
    Difference,
    HistoryEvent,
)
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.rpc import RangeRequest, RangeResponse, ResponseHeader


@click.command("diff", cls=GoCommand)
@PREFIX
@past_time("--from", "start", text=f"where to start: {EXAMPLES}")
@past_time("--to", "end", text="end time or revision (default: now)")
@arguments("<key> [other_key]", bad_arguments("diff command needs one key, or two keys to compare"))
@pass_settings
def diff(settings: Settings, *keys: str, prefix: bool, start: str, end: str) -> None:
    """Compare keys at two points in time, or compare two keys or folders.

    With one key, each change is shown with its time, user and revision. With two keys, the first is
    read at --from and the second at --to; both flags default to now.

    Example: pyetcdctl diff --prefix /staging/ /prod/
    """
    if len(keys) == 1 and not start:
        raise bad_arguments("--from is missing", f"pass {EXAMPLES}, or a second key to compare")
    names = [encoded(key) for key in keys]

    async def action(cluster: ClusterClient) -> None:
        revisions = [await find_revision(cluster, moment or "now") for moment in (start, end)]
        if len(names) == 1:
            await _compare_moments(cluster, selected(names[0], prefix=prefix), revisions)
        else:
            await _compare_names(cluster, names, revisions, prefix=prefix)

    with_cluster(settings, action)


async def _compare_moments(
    cluster: ClusterClient, keys: tuple[bytes, bytes], revisions: list[int]
) -> None:
    try:
        response = await cluster.call(
            CompareRequest(*keys, revisions[0], revisions[1]), CompareResponse
        )
    except (Refused, NotEtcd) as error:
        raise not_offered(error, *NO_PAST) from error
    lines = [
        line
        for difference in response.differences
        for line in _changed(difference, cluster.settings.hex)
    ]
    if response.count > len(response.differences):
        lines.append(f"and {response.count - len(response.differences)} more keys")
    show(cluster.settings, response, lines)


def _changed(difference: Difference, as_hex: bool) -> Iterator[str]:
    before, after = difference.before, difference.after
    key = key_text((before or after or KeyValue()).key, as_hex)
    change = difference.change or HistoryEvent()
    yield f"{key}  ({origin_text(change)}, revision {change.kv.mod_revision})"
    # Reformat JSON only on a terminal, so that scripts see the lines exactly as they are stored.
    yield from value_diff(before, after, as_hex=as_hex, splits_json=sys.stdout.isatty())


async def _compare_names(
    cluster: ClusterClient, names: list[bytes], revisions: list[int], *, prefix: bool
) -> None:
    names = [as_folder(argument) for argument in names] if prefix else names
    sides: list[dict[bytes, KeyValue]] = []
    header: ResponseHeader | None = None
    for name, revision in zip(names, revisions, strict=True):
        # Reuse the first read's revision, so that "now" means the same on both sides.
        revision_read = revision or (header.revision if header else 0)
        request = RangeRequest(*selected(name, prefix=prefix), revision=revision_read)
        found = await cluster.call(request, RangeResponse)
        if not found.kvs:
            hint = "" if prefix else "for folders, add --prefix"
            raise failure(f"there is no key {quoted(name)}", hint=hint)
        header = found.header
        sides.append({kv.key[len(name) :]: kv for kv in found.kvs})
    pairs = (
        (sides[0].get(suffix), sides[1].get(suffix)) for suffix in sorted({*sides[0], *sides[1]})
    )
    differences = [Difference(a, b) for a, b in pairs if not a or not b or a.value != b.value]
    lines = [
        line
        for difference in differences
        for line in _differing(difference, names, cluster.settings.hex)
    ]
    show(cluster.settings, CompareResponse(header, differences, len(differences)), lines)


def _differing(difference: Difference, names: list[bytes], as_hex: bool) -> Iterator[str]:
    first, second = difference.before, difference.after
    if first and second:
        yield f"{key_text(first.key, as_hex)}  (differs from {key_text(second.key, as_hex)})"
    else:
        key, other = (first or second or KeyValue()).key, names[1] if first else names[0]
        yield f"{key_text(key, as_hex)}  (missing in {key_text(other, as_hex)})"
    yield from value_diff(first, second, as_hex=as_hex)
