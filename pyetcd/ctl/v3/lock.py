"""The `lock` and `elect` commands."""

import asyncio
import signal
import sys
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import closing, suppress
from functools import partial
from typing import Any, Final

import click

from pyetcd.client.errors import NO_QUORUM, RevisionCompacted
from pyetcd.client.v3.admission import EXCLUSIVE
from pyetcd.client.v3.deadline import OWNER_ADVICE, NoResponse
from pyetcd.client.v3.lease import LeaseLost
from pyetcd.client.v3.lock import Lock, acquire
from pyetcd.client.v3.watch_connection import Compacted, WatchConnection
from pyetcd.client.v3.wire import range_of
from pyetcd.ctl.grammar import GoCommand, arguments, duration, raw_arguments, switch, whole_seconds
from pyetcd.ctl.settings import Settings, pass_settings
from pyetcd.ctl.v3.arguments import encoded
from pyetcd.ctl.v3.connection import ClusterClient, bad_arguments, failure, with_cluster
from pyetcd.ctl.v3.once import run_once
from pyetcd.ctl.v3.output import show_keys
from pyetcd.ctl.v3.program import describe_end, run_program
from pyetcd.ctl.v3.quiet import without_warnings
from pyetcd.ctl.v3.supervision import despite_signals, go_on, run_supervised
from pyetcd.protocol.messages.rpc import RangeRequest, RangeResponse, SortOrder, SortTarget

_TTL_SECONDS: Final = 60
# etcdctl's exit code when the program was killed by a signal
_SIGNALED: Final = 255
# The exit code when --wait has run out. It is EX_TEMPFAIL, which few programs return themselves.
_TAKEN: Final = 75


@click.command("lock", cls=GoCommand)
@whole_seconds(
    "--ttl", default=_TTL_SECONDS, text="seconds until the lock expires if its holder crashes"
)
@click.option(
    "--kill-on-loss/--no-kill-on-loss",
    default=None,
    help="terminate the program and its children if the lock is lost (default, except as etcdctl)",
)
@duration(
    "--wait",
    default=None,
    text="give up if the lock is still taken after this time, such as 0s or 5m",
)
@click.option(
    "--once-for",
    metavar="PERIOD",
    help='skip the program if it has succeeded for this period, such as "$(date -I)"',
)
@raw_arguments("<name> [program args...]")
@pass_settings
def lock(
    settings: Settings,
    args: tuple[str, ...],
    ttl: int,
    kill_on_loss: bool | None,
    wait: float | None,
    once_for: str | None,
) -> None:
    """Acquire a lock, and hold it until interrupted or while a program runs.

    The program's environment contains ETCD_LOCK_KEY and ETCD_LOCK_REV. It is terminated if the lock
    is lost, so choose a --ttl that outlasts a short outage. SIGTERM is forwarded to the program,
    and the lock is held until it exits. This command returns the program's exit code, or 1 if the
    lock was lost or could not be released.

    The command waits for the lock indefinitely, because --timeout only limits connecting. To give
    up after some time, with exit code 75, pass --wait.
    """
    if not args:
        raise bad_arguments("lock takes a lock name argument and an optional command to execute")
    if ttl < 1:
        click.echo(f"Warning: --ttl={ttl} is too short; using {_TTL_SECONDS} seconds", err=True)
        ttl = _TTL_SECONDS
    name, *program = args
    if kill_on_loss and not program:
        raise bad_arguments("--kill-on-loss requires a program; add -- PROGRAM")
    if once_for is not None and not program:
        raise bad_arguments("--once-for requires a program; add -- PROGRAM")
    if once_for is not None and not once_for.strip():
        raise bad_arguments("--once-for is empty", 'name the period, as in --once-for="$(date -I)"')
    if kill_on_loss is None:
        kill_on_loss = click.get_current_context().find_root().info_name != "etcdctl"

    if wait is not None and wait == int(wait):
        wait = int(wait)  # The error then says "3 s" rather than "3.0 s".

    async def run(lock: Lock) -> int:
        variables = {"ETCD_LOCK_KEY": lock.key, "ETCD_LOCK_REV": str(lock.token)}
        try:
            if kill_on_loss:
                return await run_supervised(program, variables, lock, _signals())
            return await _run(program, variables, lock)
        except (OSError, ValueError) as error:
            raise failure(error) from error

    async def act(cluster: ClusterClient) -> None:
        async def run_if_due(lock: Lock) -> int:
            if once_for is None:
                return await run(lock)
            return await run_once(cluster.gateway, name, once_for, lock, partial(run, lock))

        await _own(cluster, name, None, ttl, run_if_due if program else None, wait)

    _with_signals(settings, act)


@click.command("elect", cls=GoCommand)
@switch("--listen", "-l", text="observe the election, and print each new leader")
@arguments(
    "<election> [value]",
    bad_arguments("elect takes one election name argument and an optional proposal argument"),
)
@pass_settings
def elect(settings: Settings, name: str, value: str | None = None, *, listen: bool) -> None:
    """Campaign in a leader election, and lead until interrupted.

    The value, such as your address, is what observers see while you are the leader. Omit it with
    --listen.
    """
    if listen == (value is not None):
        wrong = "proposal given but -l is set" if listen else "no proposal argument but -l not set"
        raise bad_arguments(wrong)

    if listen:
        _with_signals(settings, lambda cluster: _observe(cluster, name))
    else:
        _with_signals(settings, lambda cluster: _own(cluster, name, value, _TTL_SECONDS))


async def _observe(cluster: ClusterClient, name: str) -> None:
    """Print each leader. Unlike the Observe method, a watch can tell that its member hangs."""
    gateway, keys, shown = cluster.gateway, range_of(f"{name}/", True), None
    # Only the first connection may fail, because the address may be wrong.
    connect: Callable[[Callable[[], Awaitable[Any]]], Awaitable[Any]] = cluster.connected
    while True:
        watch = WatchConnection(gateway, keys)
        # If the missed changes are gone, continue with the current leader.
        with closing(watch), suppress(Compacted, RevisionCompacted):
            await connect(watch.open)
            connect, revisions = gateway.until_answered, {watch.next_revision - 1}
            while True:
                for revision in sorted(revisions):
                    request = RangeRequest(*keys, 1, revision, SortOrder.ASCEND, SortTarget.CREATE)
                    answer = await gateway.until_answered(
                        partial(gateway.call, request, RangeResponse)
                    )
                    if answer.kvs and answer.kvs != shown:
                        shown = answer.kvs
                        show_keys(cluster.settings, RangeResponse(answer.header, shown, count=1))
                revisions = {event.kv.mod_revision for event in (await watch.next()).events}


async def _own(
    cluster: ClusterClient,
    name: str,
    value: str | None,
    ttl: int,
    run: Callable[[Lock], Awaitable[int]] | None = None,
    wait_seconds: float | None = None,
) -> None:
    """Acquire a lock or leadership, and hold it until a signal arrives or `run` finishes.

    Raises Failed if `run` returns a nonzero exit code, or if the lock was lost or not released.
    Losing the lock is an error because scripts take exit code 0 to mean it was held throughout.
    """
    code = 0
    # The message to print if the lock's key or lease disappears
    loss = f"{name} was not acquired"
    try:
        async with acquire(
            cluster.gateway,
            name,
            EXCLUSIVE,
            value=value,
            ttl_seconds=ttl,
            wait_seconds=wait_seconds,
        ) as lock:
            loss = f"{name} was lost, so another program may have owned it meanwhile"
            # Outages that the lock survives stay off stderr, which cron would send by mail.
            with without_warnings("pyetcd.client"):
                if run is None:
                    answer = await cluster.call(RangeRequest(encoded(lock.key)), RangeResponse)
                    show_keys(cluster.settings, answer)
                    await _wait_for_signal(lock)
                else:
                    code = await run(lock)
        if lock.lease.is_left and not code:
            raise failure(f"{name} was not released; it expires within {ttl} s")
    except asyncio.CancelledError:
        raise failure("context canceled") from None
    except NoResponse as error:
        raise failure(str(error), hint=NO_QUORUM) from error
    except TimeoutError as error:
        raise failure(_describe_timeout(error), _TAKEN) from error
    except LeaseLost as error:
        if not code:
            raise failure(error, hint=loss) from error
        click.echo(f"Warning: {loss}", err=True)
    if code:
        raise failure(describe_end(code), code if code > 0 else _SIGNALED)


async def _wait_for_signal(lock: Lock) -> None:
    """Wait until a signal cancels this task. Raises CancelledError if the lock is lost."""
    try:
        await asyncio.Event().wait()
    except asyncio.CancelledError:
        if not lock.is_held:
            raise
        go_on()


async def _run(program: list[str], variables: dict[str, str], lock: Lock) -> int:
    """Run a program that keeps running if the lock is lost."""
    running = asyncio.create_task(run_program(program, variables))
    while True:
        try:
            return await despite_signals(running, lock)
        except asyncio.CancelledError:
            go_on()
            click.echo("Warning: the lock is lost, but the program still runs", err=True)


def _with_signals(
    settings: Settings, act: Callable[[ClusterClient], Coroutine[None, None, None]]
) -> None:
    with_cluster(settings, lambda cluster: _until_signal(act(cluster)), needs_loop=True)


async def _until_signal(work: Coroutine[None, None, None]) -> None:
    """Run `work`. On a signal, cancel it instead of exiting, so that it can revoke its lease."""
    task = asyncio.create_task(work)
    for number in _signals():
        asyncio.get_running_loop().add_signal_handler(number, task.cancel)
    with suppress(asyncio.CancelledError):
        await task


def _signals() -> list[int]:
    """Return the signals that ask this command to exit."""
    if sys.platform == "win32":
        return []  # There, asyncio itself cancels the task on Ctrl-C.
    # Closing the terminal sends SIGHUP. Handle it too, unless it is ignored, as under `nohup`.
    hangup = [] if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN else [signal.SIGHUP]
    return [signal.SIGINT, signal.SIGTERM, *hangup]


def _describe_timeout(error: TimeoutError) -> str:
    """Leave out how to find an owner who is named anyway, unless a script may compare the text."""
    first, _, owner = str(error).partition("\n")
    if owner and sys.stderr.isatty():
        return f"{first.partition(OWNER_ADVICE)[0]}\n{owner}"
    return str(error)
