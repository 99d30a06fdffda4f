"""The `import` command. Its file formats are defined and parsed in `pyetcd/v3/key_files`."""

from typing import Any, Final

import click

from pyetcd.base.parsers.folder import as_folder
from pyetcd.client.errors import ClientError, PermissionDenied
from pyetcd.ctl.grammar import GoCommand, duration, raw_arguments, string, switch
from pyetcd.ctl.settings import Failed, Settings, pass_settings
from pyetcd.ctl.v2 import snapshot_import
from pyetcd.ctl.v3.arguments import encoded
from pyetcd.ctl.v3.bulk import Applied, Batch, Planned, apply, common_folder, preview, preview_flags
from pyetcd.ctl.v3.connection import (
    ClusterClient,
    Exit,
    bad_arguments,
    describe,
    failure,
    with_cluster,
)
from pyetcd.ctl.v3.output import counted, quoted, text
from pyetcd.ctl.v3.stale_keys import StaleKeys, find_stale
from pyetcd.ctl.v3.stored_lists import Change, divide, find_stale_items
from pyetcd.ctl.v3.transactions import LIMITS, MAX_NESTED, fits, read_each
from pyetcd.ctl.v3.undo import reimport_command
from pyetcd.ctl.v3.worker_states import State, States, check_folder, read_states, wait_for_workers
from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.v3.key_files.documents import InvalidFile
from pyetcd.v3.key_files.formats import FORMATS
from pyetcd.v3.key_files.reading import NO_VALUES, USE_EXPORT, KeyFileReader

MAX_FILE_BYTES: Final = 256 << 20
# Long enough for the report of a killed worker to expire
_WAIT_SECONDS: Final = 30.0
_SHOWN_KEYS: Final = 5
_SHOWN_STALE_KEYS: Final = 100


@click.command("import", cls=GoCommand)
@string("--prefix", text="folder to prepend to each name")
@string("--strip-prefix", text="folder to remove from each name first")
@switch(
    "--prune", text="delete the keys under --prefix that the file lacks, unless they have a lease"
)
@string(
    "--format",
    "file_format",
    text="file format: yaml, json, toml or env; by default, the name decides",
)
@preview_flags
@switch("--exit-code", text="with --dry-run or --diff, exit with 1 if any key would change")
@switch("--wait", text="wait until all workers that report on --prefix use the new settings")
@duration("--wait-timeout", default=None, text="limit for --wait; 0s is forever (default: 30s)")
@raw_arguments("<file>")
@pass_settings
def import_(
    settings: Settings,
    /,
    args: tuple[str, ...],
    prefix: str,
    strip_prefix: str,
    prune: bool,
    file_format: str,
    dry_run: bool,
    with_diff: bool,
    exit_code: bool,
    wait: bool,
    wait_timeout: float | None,
    snap: str,
    **flags: Any,
) -> None:
    """Import keys from a YAML, JSON, TOML or .env file.

    Nested mappings become folders, and a list replaces the stored list. The whole file, which can
    be up to 256 MiB, is validated before anything is written. With --snap, import v2 keys from an
    etcd 0.4 snapshot instead.

    With --wait, the exit code is 1 if a worker rejects the settings or does not receive them in
    time, or if no worker reports. The keys are imported in any case.

    Example: pyetcdctl import shop.toml --prefix shop/config/ --prune --wait
    """
    is_preview = dry_run or with_diff
    if exit_code and not is_preview:
        raise bad_arguments("--exit-code requires --dry-run or --diff")
    if wait_timeout is not None and not wait:
        raise bad_arguments("--wait-timeout requires --wait")
    if wait and (is_preview or not prefix):
        raise bad_arguments("--wait requires --prefix, and cannot be combined with a preview")
    if snap:
        if prefix or strip_prefix or is_preview:
            raise bad_arguments("--snap supports neither prefixes nor a preview")
        if prune or file_format:
            raise bad_arguments("--snap supports neither --prune nor --format")
        click.get_current_context().invoke(snapshot_import.import_, args=args, snap=snap, **flags)
        return
    if len(args) != 1:
        raise bad_arguments("import command needs one file, or - for the standard input")
    if prune and not prefix.strip("/"):
        # A script passes / if the variable in /$NAME is empty.
        raise bad_arguments(
            "--prune requires a --prefix other than /, because it would delete all other keys"
        )
    folder = as_folder(encoded(prefix))
    if wait:
        check_folder(folder)
    reader = _read(args[0], file_format, prefix=folder, strip=encoded(strip_prefix))
    # Skip leased keys: a lock key imported without its lease would hold the lock forever.
    wanted = [kv for kv in reader.kvs if not kv.lease]
    if prune and not wanted:
        raise bad_arguments("--prune requires a file with at least one key that has no lease")
    named = {kv.key for kv in reader.kvs}

    async def action(cluster: ClusterClient) -> None:
        # Without the permission for the reports, this fails before any write.
        before = await read_states(cluster, folder) if wait else None

        def other_undo(revisions: list[int]) -> str:
            if before is None:
                return ""
            return reimport_command(text(folder), revisions, settings, was_empty=not before.keys)

        current = await read_each(cluster, [kv.key for kv in wanted])
        changed = _differing(wanted, current)
        if reader.lacks_values:
            _check_missing_values([kv.key for kv in changed if kv.key in current])
        plan = [Planned(kv.key, current.get(kv.key), kv) for kv in changed]
        if prune:
            stale = await find_stale(cluster, folder, named, MAX_NESTED)
            if stale.kvs and not current:
                _check_doubled_prefix(folder, named)
            _check_pruning_fits(Change(changed, stale.kvs))
        else:
            stale = await find_stale_items(cluster, reader.lists, named)
            if folder:
                await _report_stale(cluster, folder, named | {kv.key for kv in stale.kvs})
        plan += [Planned(kv.key, kv, None) for kv in stale.kvs]
        changes = divide(Change(changed, stale.kvs), reader.lists, current)
        batches = [_batch(change, current, stale.revision) for change in changes]
        applied = None
        if is_preview:
            preview(settings, plan, with_diff=with_diff)
        elif plan:
            common = common_folder([planned.key for planned in plan])
            where = f"into {quoted(common) if common else 'the top level'}"
            applied = await apply(cluster, batches, "imported", where, other_undo)
        if same := len(wanted) - len(changed):
            click.echo(f"{counted(same)} had the same value")
        if left := [kv.key for kv in reader.kvs if kv.lease]:
            names = ", ".join(map(quoted, left[:_SHOWN_KEYS]))
            more = ", ..." if len(left) > _SHOWN_KEYS else ""
            click.echo(f"left out {counted(len(left))} with a lease: {names}{more}", err=True)
        if exit_code and plan:
            raise Failed(Exit.ERROR)
        if before is not None:
            seconds = _WAIT_SECONDS if wait_timeout is None else wait_timeout
            await _confirm(cluster, before, wanted, applied, seconds)

    with_cluster(settings, action, limited=False)


# The flags for etcd 0.4's snapshots come last in the help, because few users need them.
import_.params += snapshot_import.import_.params[:-1]


def _differing(wanted: list[KeyValue], stored: dict[bytes, KeyValue]) -> list[KeyValue]:
    return [kv for kv in wanted if kv.key not in stored or stored[kv.key].value != kv.value]


async def _confirm(
    cluster: ClusterClient,
    before: States,
    wanted: list[KeyValue],
    applied: Applied | None,
    timeout_seconds: float,
) -> None:
    """Print that all workers use the imported keys, or else raise Failed."""
    hint = "this import has changed nothing"
    if applied is not None:
        hint = f"the import has taken effect; to undo it: {applied.undo}"
    try:
        since = applied.revisions[-1] if applied else 0
        states = await wait_for_workers(cluster, before.folder, since, timeout_seconds)
        lost = _differing(wanted, await read_each(cluster, [kv.key for kv in wanted]))
    except (ClientError, TimeoutError) as error:
        raise failure(f"cannot read the workers' reports: {describe(error)}", hint=hint) from error
    if lost:
        problem = f"another client has changed {quoted(lost[0].key)} since the import"
        raise failure(problem, hint=hint)
    if applied and before.count(State.REJECTED) and states.count(State.REJECTED):
        hint = f"workers had rejected the settings before, so an undo alone will not help\n{hint}"
    if not states.is_complete:
        raise failure("\n".join(states.lines()), hint=hint)
    click.echo(states.lines()[0])


def _read(name: str, file_format: str, *, prefix: bytes, strip: bytes) -> KeyFileReader:
    if file_format and file_format not in FORMATS:
        raise bad_arguments(
            f'invalid --format "{file_format}": expected one of {", ".join(FORMATS)}'
        )
    try:
        with click.open_file(name, "rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
        if len(data) > MAX_FILE_BYTES:
            raise InvalidFile(f"the file is larger than {MAX_FILE_BYTES >> 20} MiB; split it")
        reader = KeyFileReader(
            data,
            prefix=prefix,
            strip=strip,
            needs_values=False,
            file_name=name,
            file_format=file_format,
        )
        reader.read()
    except (OSError, InvalidFile) as error:
        raise bad_arguments(f"cannot read {name}: {error}") from error
    except MemoryError:
        raise bad_arguments(f"cannot read {name}: out of memory; split the file") from None
    for warning in reader.warnings:
        click.echo(f"Warning: {warning}", err=True)
    return reader


def _check_missing_values(emptied: list[bytes]) -> None:
    if emptied:
        problem = f"{NO_VALUES}, so importing it would empty {quoted(emptied[0])}"
        raise bad_arguments(problem, USE_EXPORT)
    click.echo(f"Warning: {NO_VALUES}, so their values are empty", err=True)


async def _report_stale(cluster: ClusterClient, folder: bytes, named: set[bytes]) -> None:
    try:
        stale = (await find_stale(cluster, folder, named, _SHOWN_STALE_KEYS)).kvs
    except PermissionDenied:
        problem = f"you may not list {quoted(folder)}, so it may hold keys that the file lacks"
        click.echo(f"Warning: {problem}", err=True)
        return
    if shown := stale[:_SHOWN_STALE_KEYS]:
        count = ("more than " if len(stale) > len(shown) else "") + counted(len(shown))
        click.echo(f"Warning: the file lacks {count}, which --prune would delete:", err=True)
        for kv in shown:
            click.echo(f"  {quoted(kv.key)}", err=True)


def _check_pruning_fits(change: Change) -> None:
    if not fits(change.sent()):
        remedy = "import without --prune" if change.puts else "delete some of the keys with del"
        raise failure(
            f"the change does not fit one transaction, which holds {LIMITS}",
            hint=f"nothing was changed; {remedy} first, and then repeat this command",
        )


def _batch(change: Change, current: dict[bytes, KeyValue], revision: int) -> Batch:
    """Return a transaction that fails if a key that it deletes has changed after `revision`."""
    puts = [_put(kv, current) for kv in change.puts]
    stale = StaleKeys(sorted(change.stale, key=lambda kv: kv.key), revision)
    return Batch(puts, conditions=stale.conditions(len(puts)), pruned=[kv.key for kv in stale.kvs])


def _check_doubled_prefix(folder: bytes, named: set[bytes]) -> None:
    """Refuse to replace a folder by its own export, moved one level down."""
    doubled = folder + folder.removeprefix(b"/")
    if doubled != folder and all(key.startswith(doubled) for key in named):
        raise bad_arguments(
            f"this would replace all keys in {quoted(folder)} by keys in {quoted(doubled)}",
            "add --strip-prefix, or if you mean that, import without --prune first",
        )


def _put(kv: KeyValue, current: dict[bytes, KeyValue]) -> rpc.PutRequest:
    """Return a put request that preserves the lease of an existing key."""
    has_lease = kv.key in current and bool(current[kv.key].lease)
    return rpc.PutRequest(kv.key, kv.value, ignore_lease=has_lease)
