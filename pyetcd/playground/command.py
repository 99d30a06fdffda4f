"""The command line of `pyetcd playground`."""

import argparse
import asyncio
import signal
import sys
from collections.abc import Sequence
from typing import Final, NamedTuple

from pyetcd.http import ListenError
from pyetcd.playground import control
from pyetcd.playground.cluster import COMMANDS, Cluster
from pyetcd.playground.hints import command_for
from pyetcd.playground.layout import (
    BASE_PORTS,
    DEFAULT_BASE_PORT,
    DIRECTORY,
    NAMES,
    PlaygroundError,
    Ports,
    is_in_use,
    log_path,
    save_ports,
    saved_ports,
    url,
)

_WAKE_SECONDS: Final = 0.1
USAGE: Final = f"""\
usage: pyetcd playground [flags]
       Run three members on this machine, with a web UI, until Ctrl-C.

       pyetcd playground {"|".join(COMMANDS)} MEMBER [flags]
       Make infra0, infra1 or infra2 fail, or bring it back with start.

The next run continues with the data in the folder {DIRECTORY}. The playground
listens only on 127.0.0.1, and trusts all users of this machine.

  --base-port PORT  the client port of infra0 (default: that of the last run, or
                    {DEFAULT_BASE_PORT}). The others add 1000 and 2000; the web UI subtracts 1.
"""
_START_OVER: Final = (
    f"To start over with three empty members, delete {DIRECTORY} and run this again."
)
_SUMMARY: Final = """
The cluster is ready. Open the web UI, and click "Kill" to watch the members elect a new leader:
  {ui_url}/

Clients can connect to any member:
{members}

Try this in another terminal:
  {ctl} --endpoints={endpoints} put message hello
  {kill}
  {ctl} --endpoints={endpoints} get message
  {start}

Press Ctrl-C to stop the cluster."""


class _Options(NamedTuple):
    ports: Ports
    is_from_make: bool

    def spell(self, command: str = "", name: str = "") -> str:
        """Return what the user must type to run the playground, or one of its commands."""
        if self.is_from_make:
            return f"make {command} MEMBER={name}" if command else "make run"
        flag = "" if self.ports.base == DEFAULT_BASE_PORT else f"--base-port={self.ports.base}"
        return " ".join(filter(None, (command_for("pyetcd"), "playground", command, name, flag)))


def main(arguments: Sequence[str]) -> int:
    """Run the playground or send it a command, and return the exit status."""
    if not {"-h", "-help", "--help"}.isdisjoint(arguments):
        print(USAGE, end="")
        return 0
    parsed = _parse(arguments)
    try:
        ports = Ports(parsed.base_port) if parsed.base_port else saved_ports()
        options = _Options(ports or Ports(DEFAULT_BASE_PORT), parsed.from_make)
        with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
            if parsed.command:
                print(runner.run(_send(options, parsed.command, parsed.member)))
            else:
                runner.run(_run_until_signal(options))
    except (PlaygroundError, ListenError, OSError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    return 0


def _parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="pyetcd playground")
    positionals = {"command": COMMANDS, "member": NAMES}
    for name, choices in positionals.items():
        parser.add_argument(name, metavar=f"{{{','.join(choices)}}}", nargs="?")
    parser.add_argument("--base-port", type=int, metavar="PORT")
    parser.add_argument("--from-make", action="store_true", help=argparse.SUPPRESS)
    parsed = parser.parse_intermixed_args(arguments)
    # argparse would check the choices first, and so blame the value of a mistyped flag.
    for name, choices in positionals.items():
        if (value := getattr(parsed, name)) not in (None, *choices):
            listed = ", ".join(map(repr, choices))
            parser.error(f"argument {name}: invalid choice: {value!r} (choose from {listed})")
    if parsed.command and not parsed.member:
        parser.error(f"name a member, as in: {parsed.command} {NAMES[0]}")
    if parsed.base_port is not None and parsed.base_port not in BASE_PORTS:
        parser.error(f"--base-port must be between {BASE_PORTS[0]} and {BASE_PORTS[-1]}")
    return parsed


async def _send(options: _Options, command: str, name: str) -> str:
    if not await control.is_running(options.ports):
        raise PlaygroundError(f"no cluster is running; start one with: {options.spell()}")
    return await control.send(options.ports, command, name)


async def _run_until_signal(options: _Options) -> None:
    if saved := saved_ports():
        if is_in_use(saved.ui) and await control.is_running(saved):
            raise PlaygroundError("the cluster is already running")
        if saved != options.ports:
            raise PlaygroundError(
                f"the members in {DIRECTORY} need --base-port={saved.base}. {_START_OVER}"
            )
    signals: list[int] = []
    for signum in (signal.SIGINT, signal.SIGTERM):
        signal.signal(signum, lambda signum, _: signals.append(signum))
    cluster = Cluster(options.ports)
    running = asyncio.create_task(_run(cluster, options))
    while not running.done():
        if signals and not running.cancelling():
            running.cancel()
        # On Windows, signals do not wake the event loop.
        await asyncio.wait([running], timeout=_WAKE_SECONDS)
    await cluster.stop()
    if not running.cancelled():
        running.result()


async def _run(cluster: Cluster, options: _Options) -> None:
    print("Starting three members. Logs:", *map(log_path, NAMES), flush=True)
    await cluster.launch()
    for name in NAMES:
        try:
            await cluster.wait_ready(name)
        except PlaygroundError as problem:
            print(f"warning: {problem}", flush=True)
    urls = {name: cluster.client_url(name) for name in NAMES if cluster.state(name) == "running"}
    if not urls:
        raise PlaygroundError(f"no member has started. {_START_OVER}")
    save_ports(options.ports)
    if len(urls) < len(NAMES):
        print(_START_OVER)
    async with control.serving(cluster):
        print(_summary(urls, options), flush=True)
        await asyncio.Event().wait()


def _summary(urls: dict[str, str], options: _Options) -> str:
    first = next(iter(urls))
    return _SUMMARY.format(
        ui_url=url(options.ports.ui),
        members="\n".join(f"  {name}  {client_url}" for name, client_url in urls.items()),
        ctl=command_for("pyetcdctl"),
        endpoints=",".join(client_url.removeprefix("http://") for client_url in urls.values()),
        kill=options.spell("kill", first),
        start=options.spell("start", first),
    )
