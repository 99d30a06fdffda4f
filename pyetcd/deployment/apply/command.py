"""The command line of `pyetcd apply`."""

import argparse
import os
import signal
import sys
import time
from collections.abc import Sequence
from functools import partial
from typing import Final

from pyetcd.base.parsers.moment import parse_moment
from pyetcd.base.parsers.revision_bump import DEFAULT_BUMP, parse_bump
from pyetcd.base.parsers.units import SECOND, parse_time
from pyetcd.deployment import InitError
from pyetcd.deployment.apply.connections import Connections
from pyetcd.deployment.apply.desired import check_folder, choose_program, is_s3, read_desired
from pyetcd.deployment.apply.remote import StepFailed
from pyetcd.deployment.apply.restore import MOVE, Backup
from pyetcd.deployment.apply.rollout import Options
from pyetcd.deployment.apply.run import DryRun, Run
from pyetcd.deployment.command_line import Parser, run_command
from pyetcd.deployment.draft import locked
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.in_place import is_running
from pyetcd.deployment.layout import DEFAULT_DIR, find_cluster
from pyetcd.deployment.machines import CLIENT_PORT

USAGE: Final = f"""\
usage: pyetcd apply [--source PATH]
       make the machines match the folder that pyetcd init wrote

       pyetcd apply --finish-rotation
       drop the old CAs, once all clients have their folders from pyetcd init rotate

       pyetcd apply --restore [LOCATION...] [--at TIME] [--from FILE]
       replace the cluster's data with the members' backups, or those in LOCATION,
       which is a file or directory on your own machine, or an S3 URL

       pyetcd apply --start-over
       create a new, empty cluster on machines that have lost all their data

       pyetcd apply --uninstall
       remove the service, the program and the keys, but not the data or backups

Each command shows its plan, and asks before it changes anything. It logs in to
the machines with your own ssh, as root or as a user who needs no password for
sudo. You can interrupt it at any time, and run it again.

  --source PATH     the program to install from now on: pyetcd's Linux archive,
                    or its clone, source archive, wheel or a directory of wheels
  --dir DIRECTORY   the directory that pyetcd init wrote (default: {DEFAULT_DIR})
  --dry-run         only show the plan
  --yes             do not ask
  --timeout TIME    how long a member may take to come back (default: 5m)
  --allow-downtime  also restart a member that the quorum needs
  --ignore-health   keep a change that makes the cluster less healthy
  --take-over       use this folder although another copy of it is newer, unless
                    that would undo a change; see pyetcd init rebuild-folder
  --at TIME         restore the state at this time, such as 14:30 or "10m ago"
  --from FILE       the full backup to start from, if the restore asks for one
  --bump-revision N how many revisions a restore skips (default: a billion)
  --enable-auth     enable authentication if the restored data has none

Example: pyetcd apply --source dist/pyetcd-*.tar.gz"""


def main(arguments: Sequence[str]) -> int:
    """Run `pyetcd apply`, and return the exit status."""
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        return run_command(_run, arguments, USAGE)
    except KeyboardInterrupt:
        print("\npyetcd: interrupted; run this again to do what remains", file=sys.stderr)
        return 130
    finally:
        signal.signal(signal.SIGINT, previous)


def _run(arguments: Sequence[str]) -> None:
    flags = _parse(arguments)
    backup = None if flags.restore is None else _backup(flags)
    options = Options(flags.timeout, flags.allow_downtime, flags.ignore_health, flags.start_over)
    path = find_cluster(flags.dir)
    with locked(path):
        folder = ClusterFolder(path, adopts_edits=True)
        if any(is_running(path / machine.name) for machine in folder.machines):
            raise InitError(
                "these members run with pyetcd start, so they read their folders and need no"
                " apply; follow the steps that pyetcd init prints, or stop them to install them"
            )
        for machine in folder.machines:
            if machine.client_port != CLIENT_PORT:
                raise InitError(
                    f"{machine} has its own port, so it cannot be installed; use pyetcd start"
                )
        if flags.source is not None:
            choose_program(folder, flags.source)
        desired = read_desired(folder)
        if not flags.uninstall:
            check_folder(folder, desired)
        connections = Connections(
            folder,
            _say,
            flags.timeout,
            takes_over=flags.take_over,
            needs_volumes=not flags.uninstall,
        )
        with connections:
            run = Run(folder, desired, connections, options, _say, partial(_confirm, flags))
            try:
                _perform(run, connections, flags, backup)
            except InitError:
                run.conclude(has_failed=True)
                raise
            run.conclude(has_failed=False)


def _perform(
    run: Run, connections: Connections, flags: argparse.Namespace, backup: Backup | None
) -> None:
    try:
        if backup is not None:
            run.restore(backup)
        elif flags.uninstall:
            run.uninstall()
        elif flags.start_over:
            run.start_over()
        elif flags.finish_rotation:
            run.finish_rotation()
        else:
            run.apply()
    except DryRun:
        connections.require_all("this plan is incomplete")
        _say("This was a dry run, which changes nothing.")
    except StepFailed as error:
        raise InitError(f"{error}; run this again to do what remains") from None


def _say(text: str) -> None:
    # A single write keeps the lines of several threads apart.
    print(f"{text}\n", end="", flush=True)


def _parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = Parser("apply")
    parser.add_path("--source")
    parser.add_argument("--timeout", type=_seconds, default=Options().timeout_seconds)
    parser.add_argument("--yes", "-y", action="store_true")
    for switch in ("--dry-run", "--allow-downtime", "--ignore-health", "--take-over"):
        parser.add_argument(switch, action="store_true")
    modes = parser.add_mutually_exclusive_group()
    modes.add_argument("--finish-rotation", action="store_true")
    modes.add_argument("--start-over", action="store_true")
    modes.add_argument("--uninstall", action="store_true")
    modes.add_argument("--restore", nargs="*")
    parser.add_argument("--at")
    parser.add_argument("--from", dest="start")
    parser.add_argument("--bump-revision")
    parser.add_argument("--enable-auth", action="store_true")
    flags = parser.parse_args(arguments)
    if flags.restore is None and flags.enable_auth:
        parser.error("--enable-auth requires --restore")
    if flags.restore is None and {flags.at, flags.start, flags.bump_revision} != {None}:
        parser.error("--bump-revision, --at and --from require --restore")
    if flags.uninstall and flags.source is not None:
        parser.error("--source has no effect with --uninstall")
    return flags


def _seconds(text: str) -> int:
    try:
        if (seconds := parse_time(f"{text}s" if text.isdigit() else text, SECOND)) <= 0:
            raise ValueError("expected a duration such as 10m")
    except ValueError as error:
        raise argparse.ArgumentTypeError(f"invalid time {text!r}: {error}") from None
    return seconds


def _backup(flags: argparse.Namespace) -> Backup:
    locations = [os.path.expanduser(location) for location in flags.restore]
    for location in locations:
        if not is_s3(location) and not os.path.exists(location):
            raise InitError(
                f"cannot restore {location!r}: no such file or directory on your own machine; to"
                " use the backups on the members' machines, pass --restore without a location"
            )
    passed = [f"--from={flags.start}"] if flags.start else []
    if flags.bump_revision is not None:
        try:
            bump = parse_bump(flags.bump_revision)
        except ValueError as error:
            raise InitError(f"invalid --bump-revision {flags.bump_revision!r}: {error}") from None
        passed += ["--mark-compacted"] if bump.step else []
        passed.append(
            MOVE
            if bump == DEFAULT_BUMP and flags.bump_revision
            else f"--bump-revision={flags.bump_revision}"
        )
    description, moment = ", ".join(locations) or "their backups", time.time()
    if flags.at is not None:
        try:
            moment = parse_moment(flags.at)
        except ValueError as error:
            raise InitError(f"--at: {error}") from None
        # The machines may be in another time zone, and restore some minutes from now.
        passed.append(f"--at=@{moment}")
        description += f" as of {time.strftime('%Y-%m-%d %H:%M:%S %Z', time.localtime(moment))}"
    offset = time.localtime(moment).tm_gmtoff // 60
    # In TZ, the sign is the opposite of the usual one.
    time_zone = f"LOCAL{'-' if offset > 0 else '+'}{abs(offset) // 60}:{abs(offset) % 60:02}"
    return Backup(locations, passed, description, time_zone, flags.enable_auth)


def _confirm(flags: argparse.Namespace, has_plan: bool) -> None:
    """Return only if the run may go on. Without a plan, it changes no more than the folder."""
    if flags.dry_run:
        raise DryRun
    if flags.yes or not has_plan:
        return
    if not sys.stdin.isatty():
        raise InitError("there is no terminal on which to ask; pass --yes to apply this plan")
    print("Apply this plan? [y/N] ", end="", flush=True)
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise InitError("cancelled, so this plan was not applied")
