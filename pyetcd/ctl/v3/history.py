"""The `history` and `undelete` commands, which etcdctl does not have."""

from collections.abc import AsyncIterator
from contextlib import closing
from functools import partial

import click

from pyetcd.client.errors import NotEtcd, Refused, RevisionCompacted
from pyetcd.client.v3.past import read_changes
from pyetcd.ctl.grammar import GoCommand, number, past_time, switch
from pyetcd.ctl.shell import key_command
from pyetcd.ctl.v3.arguments import encoded, selected
from pyetcd.ctl.v3.command import cluster_command
from pyetcd.ctl.v3.connection import ClusterClient, failure
from pyetcd.ctl.v3.differences import value_diff
from pyetcd.ctl.v3.keys import note_folder
from pyetcd.ctl.v3.moment import EXAMPLES, find_revision, not_offered, origin_text
from pyetcd.ctl.v3.output import header_of, key_text, show, text
from pyetcd.ctl.v3.transactions import read_each
from pyetcd.protocol.lock_keys import is_lock_key
from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.history import ChangesResponse, HistoryEvent
from pyetcd.protocol.messages.kv import Event, EventType, KeyValue
from pyetcd.protocol.messages.lease import LeaseTimeToLiveRequest, LeaseTimeToLiveResponse


@click.command("history", cls=GoCommand)
@switch("--prefix", text="show the changes of all keys with this prefix")
@past_time("--from", "start", text=f"only show changes after this time: {EXAMPLES}")
@past_time("--to", "end", text="only show changes up to this time")
@number("--limit", text="show only this many of the latest changes")
@switch("--diff", "with_diff", text="show the changed lines instead of whole values")
@cluster_command("<key>", "history command needs one key")
async def history(
    cluster: ClusterClient,
    name: str,
    prefix: bool,
    start: str,
    end: str,
    limit: int,
    with_diff: bool,
) -> None:
    """Show who changed a key, when and how, since the last compaction.

    Each line shows the revision, time, user and change. `get KEY --at=REVISION` reads the
    key as it was at a revision.
    """
    key, range_end = selected(encoded(name), prefix=prefix)
    first = await find_revision(cluster, start) + 1 if start else 0
    last = await find_revision(cluster, end) if end else 0
    read = partial(read_changes, cluster.gateway, (key, range_end), max(limit, 0), first, last)
    try:
        found = (await cluster.connected(read))[::-1]
    except (Refused, NotEtcd) as error:
        refusal = not_offered(error, "shows the history of single keys only", "")
        if prefix or start or end or (isinstance(error, Refused) and error.status != 404):
            raise refusal from error
        found = [
            HistoryEvent(event.type, event.kv or KeyValue())
            for event in await changes(cluster, key)
        ]
        found = found[-limit:]
    if with_diff:
        lines = [line async for line in _diff_lines(cluster, found)]
    else:
        lines = [_line(change, cluster.settings.hex, has_key=prefix) for change in found]
    show(cluster.settings, ChangesResponse(events=found), lines)
    if not found and not prefix:
        await note_folder(cluster, key, "history")


async def _diff_lines(cluster: ClusterClient, found: list[HistoryEvent]) -> AsyncIterator[str]:
    """Yield each change, followed by a diff against the key's previous value."""
    as_hex = cluster.settings.hex
    previous: dict[bytes, KeyValue | None] = {}
    for change in found:
        kv = change.kv
        action = f"{'PUT' if kv.version else 'DELETE'} {key_text(kv.key, as_hex)}"
        yield f"{kv.mod_revision}  {origin_text(change)}  {action}"
        if kv.key not in previous and kv.version != 1:
            try:
                previous |= await read_each(cluster, [kv.key], kv.mod_revision - 1)
            except RevisionCompacted:
                yield "  its previous value has been compacted"
        after = kv if kv.version else None
        for line in value_diff(previous.get(kv.key), after, as_hex=as_hex):
            yield line
        previous[kv.key] = after


def _line(change: HistoryEvent, as_hex: bool, *, has_key: bool) -> str:
    kv = change.kv
    key = f" {key_text(kv.key, as_hex)}" if has_key else ""
    what = f"PUT{key} {text(kv.value, as_hex)}" if kv.version else f"DELETE{key}"
    return f"{kv.mod_revision}  {origin_text(change)}  {what}"


@click.command("undelete", cls=GoCommand)
@switch("--without-lease", text="also restore a key whose lease has expired")
@cluster_command("<key>", "undelete command needs one key")
async def undelete(cluster: ClusterClient, name: str, without_lease: bool) -> None:
    """Restore a deleted key's last value and lease.

    If the lease has expired, you must pass --without-lease, which makes the key permanent. Do not
    use that flag on a lock or election key, because the key would then block everyone else.
    """
    key = encoded(name)
    events = await changes(cluster, key)
    puts = [event.kv for event in events if event.type == EventType.PUT and event.kv]
    if not puts:
        raise failure(f"the cluster has kept no value of {name}")
    lease = 0 if without_lease else puts[-1].lease
    if lease:
        left = await cluster.call(LeaseTimeToLiveRequest(lease), LeaseTimeToLiveResponse)
        if left.TTL < 0:
            hint = "if it belongs to no lock or election, add --without-lease: the key then stays"
            raise failure(f"the lease of {name} has expired or was revoked", hint=hint)
    if is_lock_key(key, lease):
        raise failure(f"{name} belonged to a lock or an election, which it would block")
    is_missing = rpc.Compare(key=key, version=0)
    put = rpc.RequestOp(request_put=rpc.PutRequest(key, puts[-1].value, lease))
    answer = await cluster.call(rpc.TxnRequest([is_missing], [put]), rpc.TxnResponse)
    if not answer.succeeded:
        raise failure(f"{name} exists; see its older values with: {key_command('history', name)}")
    show(cluster.settings, answer, ["OK"])


async def changes(cluster: ClusterClient, key: bytes) -> list[Event]:
    """Return all retained changes to a key, oldest first."""
    now = await cluster.call(rpc.RangeRequest(key), rpc.RangeResponse)
    if now.kvs:
        watched, last = rpc.WatchCreateRequest(key), now.kvs[0].mod_revision
    else:
        newest = header_of(now).revision
        watched, last = rpc.WatchCreateRequest(key), await _deletion(cluster, key, newest)
        if last == 0:
            # The key's last revision is unknown, so we could not tell when to stop watching it.
            # Instead, watch all keys up to `newest`, although this is slow on a large cluster.
            watched, last = rpc.WatchCreateRequest(b"\0", b"\0"), newest
    watched.start_revision = 1
    events: list[Event] = []
    while compacted := await _collect(cluster, watched, key, last, events):
        oldest = await cluster.call(rpc.RangeRequest(key, revision=compacted), rpc.RangeResponse)
        events = [Event(kv=kv) for kv in oldest.kvs]
        watched.start_revision = compacted + 1
    return events


async def _deletion(cluster: ClusterClient, key: bytes, newest: int) -> int:
    """Return the revision that deleted a key, or 1 if the key has no retained history.

    Return 0 if the revision is unknown, because the server is etcd or has not reached `newest`.
    """
    try:
        found = await cluster.call(
            rpc.RangeRequest(key), rpc.RangeResponse, method="Browse.History"
        )
    except Refused, NotEtcd:
        return 0
    if found.header is None or found.header.revision < newest:
        return 0
    return found.kvs[0].mod_revision if found.kvs else 1


async def _collect(
    cluster: ClusterClient,
    watched: rpc.WatchCreateRequest,
    key: bytes,
    last: int,
    events: list[Event],
) -> int:
    """Append a key's events, up to the revision `last`, to `events`.

    Return the compaction revision if the watch's start revision has been compacted, or else 0.
    """
    if watched.start_revision > last or last == 1:  # Revision 1 is the empty store.
        return 0
    with closing(await cluster.open(rpc.WatchRequest(watched), rpc.WatchResponse)) as lines:
        while answer := await lines.next():
            if answer.canceled:
                if not answer.compact_revision:
                    raise failure(answer.cancel_reason)
                return answer.compact_revision
            events += (event for event in answer.events if event.kv and event.kv.key == key)
            if answer.events and (answer.events[-1].kv or KeyValue()).mod_revision >= last:
                return 0
    raise failure("the connection was closed before the last change")
