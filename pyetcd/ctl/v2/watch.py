"""The `watch` and `exec-watch` commands."""

import asyncio
from contextlib import suppress

import click

from pyetcd.base.system.programs import forwarding_sigterm, start_options
from pyetcd.client.v2 import Client, Event, Watcher
from pyetcd.ctl.grammar import GoCommand, number, raw_arguments, switch
from pyetcd.ctl.settings import Settings, pass_settings
from pyetcd.ctl.v2.connection import Action, bad_arguments, refuse, with_client
from pyetcd.ctl.v2.keys import first
from pyetcd.ctl.v2.output import show_event
from pyetcd.ctl.v3.program import describe_end


@click.command("watch", cls=GoCommand)
@switch("--forever", text="print all changes until Ctrl-C")
@number("--after-index", text="start with the first change after this index")
@switch("--recursive", text="also watch all keys below the key")
@raw_arguments("<key>")
@pass_settings
def watch(
    settings: Settings,
    args: tuple[str, ...],
    forever: bool,
    after_index: int,
    recursive: bool,
) -> None:
    """Print the next change of a key."""
    key = first(args)

    async def action(client: Client) -> None:
        async for event in Watcher(client, key, recursive=recursive, after_index=after_index):
            if event.node.is_dir:
                continue
            if recursive:
                click.echo(f"[{event.action}] {event.node.key}")
            show_event(event, settings.output)
            if not forever:
                return

    run_until_interrupt(settings, action)


@click.command("exec-watch", cls=GoCommand)
@number("--after-index", text="start with the first change after this index")
@switch("--recursive", text="also watch all keys below the key")
@raw_arguments("<key> -- <command> [args...]")
@pass_settings
def exec_watch(
    settings: Settings, args: tuple[str, ...], after_index: int, recursive: bool
) -> None:
    """Run a program for every change of a key.

    Example: pyetcdctl exec-watch /a -- sh -c 'echo $ETCD_WATCH_VALUE'

    The program's environment contains ETCD_WATCH_ACTION, ETCD_WATCH_KEY, ETCD_WATCH_VALUE and
    ETCD_WATCH_MODIFIED_INDEX.
    """
    if len(args) < 2:
        raise bad_arguments("key and command to exec required")
    key, *program = args

    # One task per running program. Each task reaps its process, so that no zombies remain.
    running: dict[asyncio.Task[None], asyncio.subprocess.Process] = {}

    async def action(client: Client) -> None:
        try:
            async for event in Watcher(client, key, recursive=recursive, after_index=after_index):
                if event.node.is_dir:
                    click.echo(f"Ignored dir {event.node.key} change", err=True)
                    continue
                process = await start(program, event)
                task = asyncio.create_task(_wait(program, process))
                running[task] = process
                task.add_done_callback(running.pop)
        finally:
            await asyncio.gather(*running)

    def terminate_all() -> None:
        for process in running.values():
            with suppress(ProcessLookupError):
                process.terminate()

    with forwarding_sigterm(terminate_all):
        run_until_interrupt(settings, action)


async def start(program: list[str], event: Event) -> asyncio.subprocess.Process:
    variables = {
        "ETCD_WATCH_ACTION": event.action,
        "ETCD_WATCH_MODIFIED_INDEX": str(event.node.modified_index),
        "ETCD_WATCH_KEY": event.node.key,
        "ETCD_WATCH_VALUE": event.node.value,
    }
    try:
        return await asyncio.create_subprocess_exec(
            *program, stdin=asyncio.subprocess.DEVNULL, **start_options(variables)
        )
    except (OSError, ValueError) as error:
        if isinstance(error, FileNotFoundError):
            error.filename = program[0]  # Windows does not say what is missing.
        raise refuse(str(error)) from error


async def _wait(program: list[str], process: asyncio.subprocess.Process) -> None:
    """Wait for a program to exit, and report a failure without stopping the watch."""
    if code := await process.wait():
        click.echo(f"{program[0]}: {describe_end(code)}", err=True)


def run_until_interrupt(settings: Settings, action: Action) -> None:
    """Run an action with no timeout, treating Ctrl-C as a successful exit."""
    with suppress(KeyboardInterrupt):
        with_client(settings, action, limited=False)
