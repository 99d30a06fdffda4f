"""`pyetcd run`: runs a command, such as a test suite, with an etcd server of its own."""

import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from types import FrameType
from typing import Any, Final

from pyetcd.base.system.programs import is_in_foreground, start_options
from pyetcd.client import client_folder
from pyetcd.config import ConfigError
from pyetcd.testing.server import Server

USAGE: Final = """\
usage: pyetcd run [flags] -- COMMAND

Starts an empty etcd server, runs COMMAND, and returns its exit status. The data is in memory and
lost at the end. The command finds the server in these variables:

    ETCD_ENDPOINTS, ETCDCTL_ENDPOINTS, ETCD_URL    such as http://127.0.0.1:41234
    ETCD_HOST, ETCD_PORT                           the parts of the URL

The flags are those of pyetcd, such as --max-txn-ops=1000.
"""
# The exit statuses that shells use for a command that cannot be run
_NOT_EXECUTABLE: Final = 126
_NOT_FOUND: Final = 127

_FORWARDED = [signal.SIGTERM, signal.SIGINT]
if sys.platform != "win32":
    _FORWARDED += [signal.SIGHUP, signal.SIGQUIT]


def main(arguments: Sequence[str]) -> int:
    """Start a server, run the command that follows `--`, and return its exit status."""
    end = arguments.index("--") if "--" in arguments else len(arguments)
    flags, command = arguments[:end], arguments[end + 1 :]
    if not {"-h", "-help", "--help"}.isdisjoint(flags):
        print(USAGE, end="")  # noqa: T201
        return 0
    if not command:
        return _refuse("specify a command after --, such as: pyetcd run -- npm test", 2)
    try:
        with Server(*flags) as etcd:
            options = start_options(_variables(etcd))
            options["env"].pop("ETCDCTL_DISCOVERY_SRV", None)  # It would take precedence.
            return _run(command, options)
    except ConfigError as error:
        return _refuse(str(error), error.exit_status)


def _variables(etcd: Server) -> dict[str, str]:
    return {
        "ETCD_ENDPOINTS": etcd.url,
        "ETCDCTL_ENDPOINTS": etcd.url,
        "ETCD_URL": etcd.url,
        "ETCD_HOST": etcd.host,
        "ETCD_PORT": str(etcd.port),
        client_folder.VARIABLE: "",
    }


def _run(command: Sequence[str], options: dict[str, Any]) -> int:
    process: subprocess.Popen[bytes] | None = None
    early_signals: list[int] = []

    def forward(signum: int, _frame: FrameType | None) -> None:
        if process is None:
            early_signals.append(signum)
        # Don't forward terminal signals such as Ctrl-C: a foreground command already gets them.
        elif signum == signal.SIGTERM or not is_in_foreground():
            process.send_signal(signum)

    for signum in _FORWARDED:
        signal.signal(signum, forward)
    if sys.platform == "win32":
        # Resolve the command first: Windows only looks for .exe files, and would miss npm.cmd.
        command = [shutil.which(command[0]) or command[0], *command[1:]]
    try:
        process = subprocess.Popen(command, **options)
    except FileNotFoundError:
        return _refuse(f"there is no command {command[0]}", _NOT_FOUND)
    except OSError as error:
        return _refuse(f"cannot run {command[0]}: {error.strerror}", _NOT_EXECUTABLE)
    for early in early_signals:
        forward(early, None)
    status = process.wait()
    return status if status >= 0 else 128 - status


def _refuse(line: str, status: int) -> int:
    print(f"pyetcd run: {line}", file=sys.stderr)  # noqa: T201
    return status
