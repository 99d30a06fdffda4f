"""The `workers` command, which etcdctl does not have."""

import click

from pyetcd.base.parsers.folder import as_folder
from pyetcd.ctl.grammar import GoCommand
from pyetcd.ctl.settings import Failed
from pyetcd.ctl.v3.arguments import encoded
from pyetcd.ctl.v3.command import cluster_command
from pyetcd.ctl.v3.connection import ClusterClient, Exit
from pyetcd.ctl.v3.output import show_json, unsupported
from pyetcd.ctl.v3.worker_states import Worker, check_folder, read_states


@click.command("workers", cls=GoCommand)
@cluster_command("<prefix>", "workers command needs the prefix of the settings")
async def workers(cluster: ClusterClient, prefix: str) -> None:
    """Show whether the workers of an application use its settings.

    A worker is listed if it calls the Python client's settings with report=True. The exit code is
    1 if a worker has rejected the current settings or not received them, or if none reports. To
    list every worker, pass --write-out=json.

    Example: pyetcdctl workers shop/config/
    """
    if cluster.settings.output not in ("simple", "json"):
        raise unsupported(cluster.settings.output)
    check_folder(folder := as_folder(encoded(prefix)))
    states = await read_states(cluster, folder)
    if cluster.settings.output == "json":
        show_json({"revision": states.revision, "workers": [*map(_fields, states.workers)]})
    else:
        click.echo("\n".join(states.lines()))
    if not states.is_complete:
        raise Failed(Exit.ERROR)


def _fields(worker: Worker) -> dict[str, object]:
    fields = {"name": worker.name, "state": worker.state, "revision": worker.revision}
    if worker.reason is None:
        return fields
    failing = [field._asdict() for field in worker.reason.fields]
    return fields | worker.reason._asdict() | {"fields": failing}
