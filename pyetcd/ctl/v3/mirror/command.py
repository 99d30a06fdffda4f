"""The flags of `mirror`, a superset of those of `etcdctl make-mirror`."""

from typing import Any, Final

import click

from pyetcd.ctl.grammar import GoCommand, arguments, number, string, switch
from pyetcd.ctl.settings import Settings, pass_settings
from pyetcd.ctl.v3.arguments import encoded
from pyetcd.ctl.v3.connection import ClusterClient, bad_arguments, find, with_cluster
from pyetcd.ctl.v3.mirror.mirror import Keys, Mirror
from pyetcd.ctl.v3.transactions import MAX_OPERATIONS

# A transaction needs one operation for a change and one for the progress.
_MIN_TXN_OPS: Final = 2


@click.command("mirror", cls=GoCommand)
@string("--prefix", text="copy only the keys with this prefix")
@string("--dest-prefix", text="prefix to use instead at the destination")
@switch("--no-dest-prefix", text="remove the prefix in the destination")
@switch("--overwrite", text="replace existing keys at the destination, within its prefix")
@switch("--once", text="exit once the destination has caught up")
@number("--rev", text="ignored; the mirror detects what is missing")
@number("--max-txn-ops", default=MAX_OPERATIONS, text="the destination's --max-txn-ops limit")
@string("--dest-user", text="user at the destination, as for --user")
@string("--dest-password", text="password, if --dest-user gives only the name")
@string("--dest-auth-jwt-token", text="JWT for the destination, instead of --dest-user")
@string("--dest-cacert", text="CA bundle to trust for the destination")
@string("--dest-cert", text="client certificate for the destination")
@string("--dest-key", text="private key for --dest-cert")
@click.option(
    "--dest-insecure-transport/--dest-secure-transport",
    default=True,
    help="use http (default) or https for a destination without a scheme and certificates",
)
@arguments("<destination>", bad_arguments("make-mirror takes one destination argument"))
@pass_settings
def mirror(
    settings: Settings,
    /,
    endpoints: str,
    prefix: str,
    dest_prefix: str,
    no_dest_prefix: bool,
    overwrite: bool,
    once: bool,
    rev: int,
    max_txn_ops: int,
    **destination_flags: Any,
) -> None:
    """Continuously replicate keys to another cluster until interrupted.

    <destination> is a comma-separated list of that cluster's client URLs. When restarted, the
    command resumes where it stopped. Copied keys have no leases; instead, the mirror deletes a copy
    when the original key's lease expires. It leaves out the keys of locks and elections.
    etcdctl's name for this command, make-mirror, also works.
    """
    if not endpoints:
        raise bad_arguments("the destination is empty", "pass the client URLs of its members")
    if no_dest_prefix and dest_prefix:
        raise bad_arguments(
            "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one"
        )
    if max_txn_ops < _MIN_TXN_OPS:
        raise bad_arguments(f"--max-txn-ops must be at least {_MIN_TXN_OPS}")
    # Start from the defaults, so that none of the source's credentials reach the destination.
    other = Settings(
        endpoints=endpoints,
        debug=settings.debug,
        dial_timeout=settings.dial_timeout,
        command_timeout=settings.command_timeout,
        **{name.removeprefix("dest_"): value for name, value in destination_flags.items()},
    )
    target = "" if no_dest_prefix else dest_prefix or prefix

    async def action(source: ClusterClient) -> None:
        async with ClusterClient(other, *find(other)) as destination:
            is_source = set(destination.endpoints.urls) <= set(source.endpoints.urls)
            if is_source and not (other.user or other.auth_jwt_token):
                destination.endpoints.authorization = settings.auth_jwt_token
            await Mirror(
                Keys(source, encoded(prefix)),
                Keys(destination, encoded(target), is_destination=True),
                max_operations=max_txn_ops,
                overwrite=overwrite,
                once=once,
            ).run()

    with_cluster(settings, action, needs_loop=True)


make_mirror: Final = GoCommand(
    "make-mirror", callback=mirror.callback, params=mirror.params, help=mirror.help, hidden=True
)
