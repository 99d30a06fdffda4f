"""The `edit` command, which etcdctl does not have."""

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from difflib import unified_diff
from pathlib import Path

import click

from pyetcd.base.system.files import remove
from pyetcd.base.system.process import interrupted_by_signals
from pyetcd.ctl.grammar import GoCommand, arguments
from pyetcd.ctl.settings import Settings, pass_settings
from pyetcd.ctl.v3.arguments import encoded
from pyetcd.ctl.v3.connection import ClusterClient, bad_arguments, failure, find, with_cluster
from pyetcd.ctl.v3.formats import format_of, on_one_line, problem, with_line_breaks
from pyetcd.ctl.v3.keys import note_missing
from pyetcd.ctl.v3.merge import MARKS, has_marks, merge
from pyetcd.ctl.v3.output import show, text
from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.kv import KeyValue


@dataclass(frozen=True, slots=True)
class Version:
    """A key's value and modification revision. The revision is 0 if the key is missing."""

    text: str
    revision: int = 0

    @staticmethod
    def of(name: str, found: list[KeyValue]) -> Version:
        """Build a Version from the result of a read. Raises Failed if the value is binary."""
        if not found:
            return Version("")
        try:
            value = found[0].value.decode()
        except UnicodeDecodeError:
            value = "\0"
        if "\0" in value:
            raise failure(f"the value of {name} is binary", hint="write it with: put KEY < FILE")
        return Version(value, found[0].mod_revision)


@click.command("edit", cls=GoCommand)
@arguments("<key>", bad_arguments("edit command needs one key"))
@pass_settings
@interrupted_by_signals()
def edit(settings: Settings, name: str) -> None:
    """Edit a key's value in $VISUAL or $EDITOR.

    Before saving, the command validates JSON and YAML, shows a diff and asks for confirmation. If
    someone else has changed the key meanwhile, the changes are merged, or you are shown the
    conflict.
    """
    user, password = find(settings)[1]
    if not settings.has_password:  # Remember it, or every request would prompt for it again.
        settings = replace(settings, user=f"{user}:{password}")
    base = _read(settings, name)
    form = format_of(name, base.text)
    with _file(form, with_line_breaks(base.text) or base.text) as path:
        mine = _edited(path, base.text, form)
        while mine != base.text:
            _show_difference(name, base.text, mine)
            if not click.confirm(f"Write this to {name}?", default=None, err=True):
                return
            answer = _write(settings, name, base.revision, mine)
            if answer.succeeded:
                show(settings, answer, ["OK"])
                return
            found = answer.responses[0].response_range
            now = Version.of(name, found.kvs if found else [])
            mine = _merged(path, name, form, base.text, mine, now)
            base = now
    click.echo("nothing has changed", err=True)


def _read(settings: Settings, name: str) -> Version:
    async def action(cluster: ClusterClient) -> list[KeyValue]:
        found = (await cluster.call(rpc.RangeRequest(encoded(name)), rpc.RangeResponse)).kvs
        if not found:
            click.echo(f"{name} is a new key", err=True)
            await note_missing(cluster, encoded(name), "get")
        return found

    return Version.of(name, with_cluster(settings, action))


def _write(settings: Settings, name: str, revision: int, value: str) -> rpc.TxnResponse:
    """Write a value, or read the current one if the key has changed since `revision`."""
    key = encoded(name)
    unchanged = rpc.Compare(target=rpc.CompareTarget.MOD, key=key, mod_revision=revision)
    put = rpc.PutRequest(key, encoded(value), ignore_lease=revision > 0)
    request = rpc.TxnRequest(
        [unchanged],
        [rpc.RequestOp(request_put=put)],
        [rpc.RequestOp(request_range=rpc.RangeRequest(key))],
    )
    return with_cluster(settings, lambda cluster: cluster.call(request, rpc.TxnResponse))


@contextmanager
def _file(form: str, shown: str) -> Iterator[Path]:
    """Yield a temporary file for the editor. After an error or Ctrl-C, an edited file is kept."""
    descriptor, name = tempfile.mkstemp(f".{form or 'txt'}", "pyetcdctl-edit-")
    os.close(descriptor)
    path = Path(name)
    _write_file(path, shown)
    before = path.read_bytes()
    is_lost = False
    try:
        yield path
    except BaseException:
        is_lost = path.read_bytes() != before
        raise
    finally:
        if is_lost:
            click.echo(f"your text is in {path}", err=True)
        else:
            remove(path)


def _write_file(path: Path, shown: str) -> None:
    """Write the text with a trailing newline, since most editors would add one."""
    path.write_bytes(encoded(shown if shown.endswith("\n") or not shown else f"{shown}\n"))


def _edited(path: Path, before: str, form: str) -> str:
    """Open the editor repeatedly until the text is valid or the user declines to fix it.

    The trailing newline is removed from the result unless `before` also ends with a newline.
    """
    while True:
        try:
            click.edit(filename=str(path))
        except click.ClickException as error:
            raise failure(error.message, hint="set the EDITOR environment variable") from error
        edited = text(path.read_bytes())
        if not before.endswith("\n"):
            edited = edited.removesuffix("\n").removesuffix("\r")
        if has_marks(edited):
            mistake = f"the marks {MARKS[0]} and {MARKS[2]} are still there"
        elif wrong := problem(edited, form):
            mistake = f"this is not valid {form.upper()}: {wrong}"
        else:
            return on_one_line(edited, before) if with_line_breaks(before) else edited
        click.echo(f"Error: {mistake}", err=True)
        if not click.confirm("Edit again?", default=True, err=True):
            return edited


def _show_difference(name: str, before: str, after: str) -> None:
    old, new = ((with_line_breaks(side) or side).splitlines() for side in (before, after))
    for line in unified_diff(old, new, f"{name} (old)", f"{name} (new)", lineterm=""):
        click.echo(line)


def _merged(path: Path, name: str, form: str, base: str, mine: str, now: Version) -> str:
    """Merge the user's changes with a concurrent change to the key, and return the result."""
    sides = [with_line_breaks(side) or side for side in (base, mine, now.text)]
    if not now.revision:
        click.echo(f"Somebody has deleted {name} meanwhile. Your text would create it.", err=True)
        return mine
    merged, is_clean = merge(*sides)
    if is_clean and not problem(merged, form):
        click.echo(f"Somebody has changed {name} meanwhile. The text has both changes.", err=True)
        return on_one_line(merged, now.text) if with_line_breaks(now.text) else merged
    click.echo(f"Somebody has changed the same part of {name}. The editor shows both.", err=True)
    click.pause("Press any key to continue", err=True)
    _write_file(path, merged)
    return _edited(path, now.text, form)
