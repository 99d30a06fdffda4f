"""The command import, which reads the files of export. See `key_files.py`."""

from typing import Any, Final

import click

from pyetcd.ctl.grammar import GoCommand, arguments, switch
from pyetcd.ctl.settings import Settings, pass_settings
from pyetcd.ctl.v2.snapshot_import import import_ as import_snapshot
from pyetcd.ctl.v3.connection import ClusterClient, bad_arguments, with_cluster
from pyetcd.ctl.v3.key_files import from_text
from pyetcd.ctl.v3.output import text
from pyetcd.ctl.v3.transactions import change, counted, parts
from pyetcd.step_size import StepSize
from pyetcd.v3.messages import rpc
from pyetcd.v3.messages.kv import KeyValue

# The keys that one request reads. Each can have more than 1 MB.
_PAGE_KEYS: Final[StepSize] = 100


@click.command("import", cls=GoCommand, params=import_snapshot.params[:-1])
@switch("--dry-run", text="only show what would change")
@arguments("<file>")
@pass_settings
def import_(
    settings: Settings, /, args: tuple[str, ...], dry_run: bool, snap: str, **flags: Any
) -> None:
    """Set keys to the values in a file of export, or of the web page.

    With --snap, import the keys of the v2 API from a snapshot of etcd 0.4.
    """
    if snap:
        click.get_current_context().invoke(import_snapshot, args=args, snap=snap, **flags)
        return
    if len(args) != 1:
        raise bad_arguments("import command needs one file, or - for the standard input")
    try:
        with click.open_file(args[0], encoding="utf-8") as file:
            found = from_text(file.read())
    except (OSError, ValueError) as error:
        raise bad_arguments(f"cannot read {args[0]}: {error}") from error
    # Without its lease, the key of a lock would block the lock for ever.
    wanted = [kv for kv in found if not kv.lease]

    async def action(cluster: ClusterClient) -> None:
        current = await _read_each(cluster, [kv.key for kv in wanted])
        changed = [
            kv for kv in wanted if kv.key not in current or current[kv.key].value != kv.value
        ]
        for kv in changed if dry_run else ():
            click.echo(
                f"{'change' if kv.key in current else 'create'} {text(kv.key, settings.hex)}"
            )
        for part in () if dry_run else parts(changed):
            # An existing key keeps its lease.
            leased = [bool(kv.key in current and current[kv.key].lease) for kv in part]
            puts = [
                rpc.PutRequest(kv.key, kv.value, ignore_lease=it)
                for kv, it in zip(part, leased, strict=True)
            ]
            await change(cluster, [rpc.RequestOp(request_put=put) for put in puts])
            click.echo(f"imported {counted(len(part))}")
        if same := len(wanted) - len(changed):
            click.echo(f"{counted(same)} had the same value")
        if left := len(found) - len(wanted):
            click.echo(f"left out {counted(left)} with a lease", err=True)

    with_cluster(settings, action)


async def _read_each(cluster: ClusterClient, keys: list[bytes]) -> dict[bytes, KeyValue]:
    """Return those keys that exist."""
    found: dict[bytes, KeyValue] = {}
    for at in range(0, len(keys), _PAGE_KEYS):
        reads = [rpc.RequestOp(rpc.RangeRequest(key)) for key in keys[at : at + _PAGE_KEYS]]
        answer = await cluster.call(rpc.TxnRequest(success=reads), rpc.TxnResponse)
        for response in answer.responses:
            if response.response_range is not None:
                found |= {kv.key: kv for kv in response.response_range.kvs}
    return found


COMMANDS: Final = (import_,)
