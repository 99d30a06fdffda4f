"""The `import` command. Its file formats are defined and parsed in `pyetcd/v3/key_files`."""

from typing import Any, Final

import click

from pyetcd.ctl.grammar import GoCommand, raw_arguments, string
from pyetcd.ctl.settings import Settings, pass_settings
from pyetcd.ctl.v2 import snapshot_import
from pyetcd.ctl.v3.arguments import encoded
from pyetcd.ctl.v3.bulk import Batch, Planned, apply, common_folder, preview, preview_flags
from pyetcd.ctl.v3.connection import ClusterClient, bad_arguments, with_cluster
from pyetcd.ctl.v3.output import counted, quoted
from pyetcd.ctl.v3.transactions import parts, read_each
from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.v3.key_files.documents import InvalidFile
from pyetcd.v3.key_files.reading import NO_VALUES, USE_EXPORT, KeyFileReader

MAX_FILE_BYTES: Final = 256 << 20
_SHOWN_KEYS: Final = 5


@click.command("import", cls=GoCommand, params=snapshot_import.import_.params[:-1])
@string("--prefix", text="folder to prepend to each name")
@string("--strip-prefix", text="folder to remove from each name first")
@preview_flags
@raw_arguments("<file>")
@pass_settings
def import_(
    settings: Settings,
    /,
    args: tuple[str, ...],
    prefix: str,
    strip_prefix: str,
    dry_run: bool,
    with_diff: bool,
    snap: str,
    **flags: Any,
) -> None:
    """Import keys from a YAML or JSON file.

    Nested mappings become folders. The whole file, which can be up to 256 MiB, is validated before
    anything is written. With --snap, import v2 keys from an etcd 0.4 snapshot instead.
    """
    if snap:
        if prefix or strip_prefix or dry_run or with_diff:
            raise bad_arguments("--snap supports neither prefixes nor a preview")
        click.get_current_context().invoke(snapshot_import.import_, args=args, snap=snap, **flags)
        return
    if len(args) != 1:
        raise bad_arguments("import command needs one file, or - for the standard input")
    reader = _read(args[0], prefix=encoded(prefix), strip=encoded(strip_prefix))
    # Skip leased keys: a lock key imported without its lease would hold the lock forever.
    wanted = [kv for kv in reader.kvs if not kv.lease]

    async def action(cluster: ClusterClient) -> None:
        current = await read_each(cluster, [kv.key for kv in wanted])
        changed = [
            kv for kv in wanted if kv.key not in current or current[kv.key].value != kv.value
        ]
        if reader.lacks_values:
            if emptied := [kv.key for kv in changed if kv.key in current]:
                problem = f"{NO_VALUES}, so importing it would empty {quoted(emptied[0])}"
                raise bad_arguments(problem, USE_EXPORT)
            click.echo(f"Warning: {NO_VALUES}, so their values are empty", err=True)
        if dry_run or with_diff:
            plan = (Planned(kv.key, current.get(kv.key), kv) for kv in changed)
            preview(settings, plan, with_diff=with_diff)
        elif changed:
            batches = [Batch([_put(kv, current) for kv in part]) for part in parts(changed)]
            folder = common_folder([kv.key for kv in changed])
            where = f"into {quoted(folder) if folder else 'the top level'}"
            await apply(cluster, batches, "imported", where)
        if same := len(wanted) - len(changed):
            click.echo(f"{counted(same)} had the same value")
        if left := [kv.key for kv in reader.kvs if kv.lease]:
            names = ", ".join(map(quoted, left[:_SHOWN_KEYS]))
            more = ", ..." if len(left) > _SHOWN_KEYS else ""
            click.echo(f"left out {counted(len(left))} with a lease: {names}{more}", err=True)

    with_cluster(settings, action, limited=False)


def _read(name: str, *, prefix: bytes, strip: bytes) -> KeyFileReader:
    try:
        with click.open_file(name, "rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
        if len(data) > MAX_FILE_BYTES:
            raise InvalidFile(f"the file is larger than {MAX_FILE_BYTES >> 20} MiB; split it")
        reader = KeyFileReader(data, prefix=prefix, strip=strip, needs_values=False, file_name=name)
        reader.read()
    except (OSError, InvalidFile) as error:
        raise bad_arguments(f"cannot read {name}: {error}") from error
    except MemoryError:
        raise bad_arguments(f"cannot read {name}: out of memory; split the file") from None
    for warning in reader.warnings:
        click.echo(f"Warning: {warning}", err=True)
    return reader


def _put(kv: KeyValue, current: dict[bytes, KeyValue]) -> rpc.PutRequest:
    """Return a put request that preserves the lease of an existing key."""
    has_lease = kv.key in current and bool(current[kv.key].lease)
    return rpc.PutRequest(kv.key, kv.value, ignore_lease=has_lease)
