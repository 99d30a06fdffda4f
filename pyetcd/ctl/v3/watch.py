"""The `watch` command."""

import asyncio
import os
import sys
import threading
from typing import Any, Final

import click

from pyetcd.client.errors import ClientError, Refused
from pyetcd.client.v3.watch_connection import Compacted, WatchConnection
from pyetcd.ctl.grammar import GoCommand, number, raw_arguments, switch
from pyetcd.ctl.settings import Failed, Settings, pass_settings
from pyetcd.ctl.v3.arguments import encoded, selected
from pyetcd.ctl.v3.connection import (
    ClusterClient,
    Exit,
    bad_arguments,
    failure,
    with_cluster,
)
from pyetcd.ctl.v3.output import (
    go_fields,
    header_fields,
    header_of,
    kv_fields,
    kv_lines,
    quoted,
    show,
    show_json,
)
from pyetcd.ctl.v3.program import describe_end, run_program
from pyetcd.ctl.v3.quiet import without_warnings
from pyetcd.ctl.v3.words import split_words
from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.kv import Event, EventType, KeyValue

# How long the interactive `progress` command waits for each watch to catch up
_PROGRESS_SECONDS: Final = 5.0
_POLL_SECONDS: Final = 0.1
_PROGRAM: Final = "program"


class WatchCommand(GoCommand):
    """A command that treats everything after `--` as the program to run."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        end = args.index("--") if "--" in args else len(args)
        rest = super().parse_args(ctx, args[:end])
        ctx.params[_PROGRAM] = args[end + 1 :]
        if args[end:] == ["--"]:
            raise bad_arguments("bad number of arguments (found separator --, but no commands)")
        return rest


@click.command("watch", cls=WatchCommand)
@switch(
    *("--interactive", "-i"),
    text="read lines from stdin: `watch KEY --prefix`, or `progress` for the current revision",
)
@switch("--prefix", text="watch all keys with this prefix")
@number("--rev", text="revision to start watching from")
@switch("--prev-kv", text="also print the previous value")
@switch("--progress-notify", text="print the server's periodic progress notifications")
@raw_arguments("[key] [range_end] [-- program args...]")
@pass_settings
def watch(
    settings: Settings,
    /,
    args: tuple[str, ...],
    program: list[str],
    interactive: bool,
    **flags: Any,
) -> None:
    """Watch a key until interrupted, optionally running a program for each change.

    Example: pyetcdctl watch key -- sh -c 'echo $ETCD_WATCH_VALUE'

    The program's environment contains ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE,
    ETCD_WATCH_KEY and ETCD_WATCH_VALUE.
    """
    # Like etcdctl, reconnect silently.
    with without_warnings("pyetcd.client.outage"):
        if interactive:
            with_cluster(settings, _interactive, needs_loop=True)
            return
        request = watch_request(_watched(args), **flags)
        with_cluster(
            settings, lambda cluster: _Watch(cluster, request, program).follow(), needs_loop=True
        )


def watch_request(
    args: tuple[str, ...], *, prefix: bool, rev: int, prev_kv: bool, progress_notify: bool
) -> rpc.WatchCreateRequest:
    if not 1 <= len(args) <= 2:
        raise bad_arguments("bad number of arguments", "write: watch KEY")
    if prefix and len(args) == 2:
        raise bad_arguments("`range_end` and `--prefix` are mutually exclusive")
    key, end = selected(*map(encoded, args), prefix=prefix)
    return rpc.WatchCreateRequest(key, end, rev, progress_notify=progress_notify, prev_kv=prev_kv)


def _watched(args: tuple[str, ...]) -> tuple[str, ...]:
    """Return the key and range end to watch, taken from the arguments or the environment."""
    key, end = os.environ.get("ETCDCTL_WATCH_KEY"), os.environ.get("ETCDCTL_WATCH_RANGE_END")
    if end and not key:
        text = f"ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={quoted(end)}"
        raise bad_arguments(text)
    if key and args:
        raise bad_arguments("bad number of arguments (found conflicting environment key)")
    return tuple(each for each in (key, end) if each) or args


async def _interactive(cluster: ClusterClient) -> None:
    """Run the `watch` and `progress` commands read from stdin."""
    followed: list[_Watch] = []
    lines: asyncio.Queue[str | None] = asyncio.Queue()
    loop = asyncio.get_running_loop()

    def read() -> None:
        for line in sys.stdin:
            loop.call_soon_threadsafe(lines.put_nowait, line.strip())
        loop.call_soon_threadsafe(lines.put_nowait, None)

    # Use a daemon thread. An executor thread blocked on stdin would keep the process from exiting.
    threading.Thread(target=read, daemon=True).start()
    async with asyncio.TaskGroup() as watches:
        while (line := await lines.get()) is not None:
            if line.split()[:1] == ["progress"]:
                watches.create_task(_show_progress(followed))
            else:
                watches.create_task(_follow_line(cluster, line, followed))
    # The input is exhausted and all watches have finished.
    raise failure("error reading watch request line: EOF", Exit.INVALID_INPUT)


async def _show_progress(followed: list[_Watch]) -> None:
    """Print the current revision once for each watch, after that watch has caught up."""
    for running in list(followed):
        try:
            async with asyncio.timeout(_PROGRESS_SECONDS):
                revision = await running.reached()
            click.echo(f"progress notify: {revision}")
        except ClientError, TimeoutError:
            click.echo("a watch is still printing old events, or no member is responding", err=True)


async def _follow_line(cluster: ClusterClient, line: str, followed: list[_Watch]) -> None:
    """Run the watch in `line` and print any errors. `followed` lists the watch while it runs."""
    running = None
    try:
        name, *words = split_words(line) or [""]
        if name != "watch":
            text = f" {line} (only support watch)" if name else ":  (watch and progress supported)"
            raise Failed(Exit.INVALID_INPUT, f"Invalid command{text}\n")
        if not (words or "ETCDCTL_WATCH_KEY" in os.environ):
            text = f"Invalid command {line} (command type or key is not provided)\n"
            raise Failed(Exit.INVALID_INPUT, text)
        ctx = watch.make_context("watch", words, click.get_current_context())
        args, program = ctx.params.pop("args"), ctx.params.pop(_PROGRAM)
        del ctx.params["interactive"]
        running = _Watch(cluster, watch_request(_watched(args), **ctx.params), program)
        followed.append(running)
        await running.follow()
    except click.exceptions.Exit:
        pass  # raised by --help
    except Failed as failed:
        click.echo(failed.text, err=True, nl=False)
    except (ClientError, ValueError, click.UsageError) as error:
        click.echo(f"Error: {str(error).removeprefix('Error: ')}", err=True)
    finally:
        followed[:] = [each for each in followed if each is not running]


class _Watch:
    """Prints all events of a key range, and runs a program for each if one is given."""

    def __init__(
        self, cluster: ClusterClient, request: rpc.WatchCreateRequest, program: list[str]
    ) -> None:
        self._cluster = cluster
        self._request = request
        self._program = program
        self._connection = WatchConnection(
            cluster.gateway,
            (request.key, request.range_end),
            request.start_revision,
            with_previous=request.prev_kv,
            follows_moves=True,
        )
        # The revision before which all events have been printed, or 0 until the watch is open
        self._next_revision = 0

    async def follow(self) -> None:
        """Run until interrupted. Raises Failed if the watch is cancelled or the program fails."""
        connection, settings = self._connection, self._cluster.settings
        try:
            await self._cluster.connected(connection.open)
            while True:
                self._next_revision = connection.next_revision
                await self._handle((await connection.next()).message)
        except (Compacted, Refused) as error:
            if connection.cancellation is not None:
                answer = connection.cancellation
            elif isinstance(error, Compacted):  # The cluster has lost history.
                answer = rpc.WatchResponse(canceled=True, compact_revision=error.revision)
            else:
                raise
            if settings.output == "json":
                _show(answer, settings)
            raise _canceled(answer) from error
        finally:
            connection.close()

    async def _handle(self, answer: rpc.WatchResponse) -> None:
        if answer.events or self._request.progress_notify:
            _show(answer, self._cluster.settings)
        for event in answer.events if self._program else ():
            await _run(self._program, event_variables(event, answer))

    async def reached(self) -> int:
        """Wait until all current values have been printed, and return the current revision.

        Servers do not always respond to a progress request, so this polls until no key is newer
        than the revision that the watch has reached.
        """
        while True:
            begin, request = self._next_revision, self._request
            newer = rpc.RangeRequest(
                request.key, request.range_end, 1, min_mod_revision=begin, keys_only=True
            )
            answer = await self._cluster.call(newer, rpc.RangeResponse)
            if begin and answer.header and not answer.kvs:
                return answer.header.revision
            await asyncio.sleep(_POLL_SECONDS)


def _canceled(answer: rpc.WatchResponse) -> Failed:
    reason = answer.cancel_reason
    if answer.compact_revision:
        reason = "etcdserver: mvcc: required revision has been compacted"
    return Failed(
        Exit.INTERRUPTED,
        f"watch was canceled ({reason})\nError: watch is canceled by the server\n",
    )


def _show(answer: rpc.WatchResponse, settings: Settings) -> None:
    header = header_of(answer)
    if settings.output == "json":
        # etcdctl prints its own response type rather than the protobuf message.
        ends = {"CompactRevision": answer.compact_revision, "Canceled": answer.canceled}
        events = [go_fields(event) for event in answer.events]
        show_json({"Header": go_fields(header), "Events": events, **ends, "Created": False})
        return
    lines = [] if answer.events else [f"progress notify: {header.revision}"]
    fields = header_fields(answer)
    for event in answer.events:
        kind = EventType(event.type)
        lines.append(kind.name)
        fields.append(("Type", kind))
        if event.prev_kv is not None:
            lines += kv_lines(event.prev_kv, settings.hex)
            fields += kv_fields(event.prev_kv, "Prev")
        lines += kv_lines(event.kv or KeyValue(), settings.hex)
        fields += kv_fields(event.kv or KeyValue())
    show(settings, answer, lines, fields=fields)


def event_variables(event: Event, answer: rpc.WatchResponse) -> dict[str, str]:
    kv = event.kv or KeyValue()
    return {
        "ETCD_WATCH_REVISION": str(header_of(answer).revision),
        "ETCD_WATCH_EVENT_TYPE": quoted(EventType(event.type).name),
        "ETCD_WATCH_KEY": quoted(kv.key),
        "ETCD_WATCH_VALUE": quoted(kv.value),
    }


async def _run(program: list[str], variables: dict[str, str]) -> None:
    command = f"command [{' '.join(map(quoted, program))}]"
    try:
        code = await run_program(program, variables)
    except (OSError, ValueError) as error:
        raise Failed(Exit.ERROR, f"{command} error ({error})\n") from error
    if code:
        raise Failed(Exit.ERROR, f"{command} error ({describe_end(code)})\n")
