"""Builds the `revert --only` command that undoes a change, and parses its revision lists."""

import os
import re
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import groupby
from typing import Final

from pyetcd.base.parsers.folder import as_folder
from pyetcd.client import client_folder
from pyetcd.client.errors import BadSetting
from pyetcd.client.settings import ConnectionSettings
from pyetcd.ctl.settings import Settings
from pyetcd.ctl.shell import key_command, quote
from pyetcd.ctl.v3.arguments import encoded
from pyetcd.ctl.v3.connection import bad_arguments
from pyetcd.protocol.messages.history import MAX_UNDONE_REVISIONS

_RANGE: Final = re.compile(r" *([1-9][0-9]{,17})(?:-([1-9][0-9]{,17}))? *")
# Matches credentials in a list of endpoints, where the scheme is optional.
_CREDENTIALS: Final = re.compile(r"(^|,|https?://)[^/,]*@", re.IGNORECASE)
_FROM_FOLDER: Final = ("endpoints", "cacert", "cert", "key")


def undo_command(
    name: str, revisions: Iterable[int], *, is_prefix: bool, settings: Settings
) -> str:
    """Return a shell command that reverses what `revisions` did to the key or prefix `name`."""
    ordered = sorted(set(revisions))
    program, settings = _program(settings)
    command = f"{program} revert --prefix" if is_prefix else f"{program} revert"
    flags = [f"--to {ordered[0] - 1} --only {_format_revisions(ordered)}", *_connection(settings)]
    if is_prefix and as_folder(encoded(name)) != encoded(name):
        flags.append("--literal")
    return key_command(command, name, " ".join(flags))


def reimport_command(
    folder: str, revisions: list[int], settings: Settings, *, was_empty: bool
) -> str:
    """Return a command that restores a folder as it was before `revisions`, without `revert`."""
    program, settings = _program(settings)
    program, name = " ".join([program, *_connection(settings)]), quote(folder)
    if was_empty:
        return f"{program} del --prefix -- {name}"
    return (
        f"{program} get --prefix --rev={min(revisions) - 1} -w json -- {name}"
        f" | {program} import - --strip-prefix={name} --prefix={name} --prune"
    )


def _program(settings: Settings) -> tuple[str, Settings]:
    """Return how to start pyetcdctl, and the settings that must still be passed as flags.

    On a terminal, a client folder replaces its four flags. The command sets the variable itself,
    because the user may have set it for one command only.
    """
    is_typed = sys.stdout.isatty() and sys.stderr.isatty() and os.name != "nt"
    if not is_typed or not (given := os.environ.get(client_folder.VARIABLE)):
        return "pyetcdctl", settings
    with suppress(BadSetting):
        folder = ConnectionSettings().with_client_folder(lambda _: None)
        if all(getattr(folder, name) == getattr(settings, name) for name in _FROM_FOLDER):
            program = f"{client_folder.VARIABLE}={quote(os.path.abspath(given))} pyetcdctl"
            return program, replace(settings, endpoints="", cacert="", cert="", key="")
    return "pyetcdctl", settings


def _connection(settings: Settings) -> Iterator[str]:
    """Yield the flags needed to reach the same cluster, leaving out passwords."""
    for name in (
        "endpoints",
        "discovery_srv",
        "discovery_srv_name",
        "cacert",
        "cert",
        "key",
        "user",
    ):
        value = getattr(settings, name)
        if value and value != os.environ.get(f"ETCDCTL_{name.upper()}"):
            if name == "user":
                value = value.partition(":")[0]
            elif name == "endpoints":
                value = _CREDENTIALS.sub(r"\1", value)
            yield f"--{name.replace('_', '-')}={quote(value)}"


def parse_revisions(text: str) -> list[int]:
    """Expand a list such as "7,9-12" into sorted revisions. Raises Failed on invalid input."""
    revisions: set[int] = set()
    for part in text.split(","):
        found = _RANGE.fullmatch(part)
        span = range(int(found[1]), int(found[2] or found[1]) + 1) if found else range(0)
        if not span:
            raise bad_arguments(f'invalid revisions "{text}": expected a list such as 7,9-12')
        revisions.update(span[: MAX_UNDONE_REVISIONS + 1])
        if len(revisions) > MAX_UNDONE_REVISIONS:
            raise bad_arguments(f"--only accepts at most {MAX_UNDONE_REVISIONS} revisions")
    return sorted(revisions)


def _format_revisions(ordered: list[int]) -> str:
    runs = groupby(enumerate(ordered), key=lambda pair: pair[1] - pair[0])
    spans = ([revision for _, revision in run] for _, run in runs)
    return ",".join(f"{span[0]}-{span[-1]}" if len(span) > 1 else str(span[0]) for span in spans)
