"""The `version` and `options` commands."""

import click

from pyetcd.ctl.grammar import GoCommand, arguments
from pyetcd.version import ETCD_VERSION, VERSION, major_minor


@click.command("version", cls=GoCommand)
@arguments("")
def version() -> None:
    """Print the versions of etcdctl, its API and this program."""
    # Scripts parse the first line and compare it with etcd version numbers.
    click.echo(f"etcdctl version: {ETCD_VERSION}\nAPI version: {major_minor(ETCD_VERSION)}")
    # Under etcdctl's name, a search for "etcdctl version" must match only that line.
    is_alias = click.get_current_context().find_root().info_name == "etcdctl"
    click.echo(f"pyetcdctl {'release' if is_alias else 'version'}: {VERSION}")


@click.command("options", cls=GoCommand)
@arguments("")
@click.pass_context
def options(ctx: click.Context) -> None:
    """Print the global flags."""
    root = ctx.find_root()
    formatter = root.make_formatter()
    records = [record for param in root.command.params if (record := param.get_help_record(root))]
    with formatter.section("The following flags work with every command"):
        formatter.write_dl(records)
    formatter.write_paragraph()
    formatter.write_text(
        "Each has an environment variable, such as ETCDCTL_ENDPOINTS for --endpoints."
    )
    click.echo(formatter.getvalue(), nl=False)
