"""The `snapshot prune` command.

`pyetcd.maintenance` is imported lazily to keep `--help` and shell completion fast.
"""

import time
from typing import TYPE_CHECKING

import click

from pyetcd.ctl.grammar import GoCommand, arguments, strings, switch
from pyetcd.ctl.long_work import Notes, text_of
from pyetcd.ctl.v3.connection import bad_arguments, failure
from pyetcd.ctl.v3.output import counted
from pyetcd.parsers.sizes import size_text
from pyetcd.system.process import interrupted_by_signals

if TYPE_CHECKING:
    from pyetcd.maintenance.archive.catalog import History


@click.command("prune", cls=GoCommand)
@arguments("<backup-dir>", bad_arguments("snapshot prune requires exactly one argument"))
@strings("--branch", text="only the branch that has this full backup; may be repeated")
@switch("--yes", text="delete the files, instead of listing what would be deleted")
@interrupted_by_signals()
def prune(text: str, branch: tuple[str, ...], yes: bool) -> None:
    """Delete the backups of clusters that a restore or --force-new-cluster has replaced.

    Their data can then no longer be restored. Nothing is deleted without --yes, or unless a
    restore of the current cluster would succeed. It is safe to interrupt and repeat the command.
    """
    from pyetcd.ctl.archive import is_file, parse_source
    from pyetcd.maintenance.archive.best_copy import list_locations
    from pyetcd.maintenance.archive.location import open_location
    from pyetcd.maintenance.archive.replaced import plan_deletions
    from pyetcd.maintenance.errors import BackupError

    if is_file(source := parse_source(text)):
        raise bad_arguments(f"{source} is a file", "pass the --backup-dir that holds it")
    try:
        with Notes():
            (branches,) = list_locations([open_location(source)])
            plan = plan_deletions(
                branches, [file.rpartition("/")[2] for file in branch], time.time()
            )
            click.echo(f"keeping {_describe(plan.current)}: it is current")
            for history, reason in plan.postponed:
                click.echo(f"keeping {_describe(history)}: {reason}")
            for deletion in plan.deletions:
                if yes:
                    deletion.run(branches.location)
                amount = f"{counted(len(deletion.files) + 1, 'file')}, {size_text(deletion.size)}"
                verb = "deleted" if yes else "would delete"
                click.echo(f"{verb} {_describe(deletion.history)}: {amount}")
    except (BackupError, OSError) as error:
        raise failure(text_of(error)) from error
    if not plan.deletions:
        click.echo("nothing to delete")
    elif not yes:
        click.echo("nothing was deleted; repeat the command with --yes", err=True)


def _describe(history: "History") -> str:
    from pyetcd.maintenance.archive.overview import describe_origin

    first, last = history[0].name, history[-1].name
    return f"cluster {first.cluster_id:x}{describe_origin(history)}, {first.file} to {last.file}"
