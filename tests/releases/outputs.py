"""Describes what pyetcdctl prints, and its exit codes, so that scripts can rely on them.

Each line names one column, field or exit code. Values are replaced by their kind.
"""

import io
import json
import os
import re
import socket
from collections.abc import Iterator
from contextlib import chdir, redirect_stderr, redirect_stdout
from tempfile import TemporaryDirectory
from typing import Any, Final
from unittest import mock

from pyetcd.ctl.main import run

FORMATS: Final = ("simple", "json", "fields", "table")
# In this order, because later commands need what earlier ones have written.
COMMANDS: Final = (
    "version",
    "put key value",
    "put key value --prev-kv",
    "get key",
    "get key --keys-only",
    "get key --count-only",
    "get none",
    "lease grant 100",
    "lease list",
    "user list",
    "role list",
    "auth status",
    "alarm list",
    "member list",
    "endpoint status",
    "endpoint hashkv",
    "endpoint health",
    "defrag",
    "del key --prev-kv",
    "del none",
)
# These cannot be repeated for each format.
SINGLE_COMMANDS: Final = (
    "snapshot save saved",
    "snapshot status saved",
    "snapshot status saved -w json",
    "snapshot status saved -w table",
    "user add name:password",
    "role add name",
    "role grant-permission name read key",
    "role get name",
    "user grant-role name name",
    "user get name",
    "user delete name",
    "role delete name",
    "lease revoke 1234",
    "compaction 2",
    "alarm disarm",
)
# The commands of the v2 API have fewer formats.
V2_COMMANDS: Final = (
    "set key value",
    "get key",
    "ls",
    "member list",
    "cluster-health",
    "rm key",
    "set key value",
)
ONLY_EXIT_CODES: Final = (
    "snapshot restore saved --data-dir restored",
    "nonsense",
    "get",
    "get key --nonsense",
    "get key -w nonsense",
    "put key value --lease 0x0",
    "put key value --lease 1234",
    "put key value --lease zz",
    "put key --ignore-value",
    "lease revoke 1234",
    "lease timetolive 1234",
    "lease grant 0",
    "member remove 1234",
    "member remove zz",
    "user get none",
    "user delete none",
    "role get none",
    "compaction 99999",
    "get key --rev 99999",
    "snapshot",
    "snapshot save",
    "snapshot save no/such/directory",
    "snapshot status",
    "snapshot status none",
    "snapshot restore none",
)
WITHOUT_SERVER: Final = ("get key", "put key value", "endpoint health", "endpoint status")
V2_MISTAKES: Final = ("nonsense", "get", "get none", "mk key", "mkdir key", "rm none", "rmdir key")

# The patterns of values, and their kinds.
_KINDS: Final = {
    r"https?://[^\s,]+|127\.0\.0\.1:\d+": "URL",
    r"/\S*/\S+": "PATH",
    r"\b\d+(\.\d+)? ?[kMG]?i?B\b": "SIZE",
    r"\b\d+(\.\d+)?([mµn]?s)\b": "TIME",
    r"\b\d+\.\d+\.\d+\b": "VERSION",
    r"\b(true|false)\b": "BOOL",
    # Also in hexadecimal digits, and a hash that has only letters
    r"-?\b\d+(\.\d+)?\b|\b(?=\w*\d)[0-9a-f]+\b|^[0-9a-f]{6,8}$": "NUMBER",
}


def outputs(endpoint: str) -> Iterator[str]:
    """Run the commands against a new server."""
    where = ["--endpoints", endpoint]
    with (
        TemporaryDirectory() as directory,
        chdir(directory),
        mock.patch.dict(os.environ, {"ETCDCTL_API": "3"}),
    ):
        for command in COMMANDS:
            for name in FORMATS:
                yield from _describe(f"pyetcdctl {command} -w {name}", where)
        for command in SINGLE_COMMANDS:
            yield from _describe(f"pyetcdctl {command}", where)
        for command in ONLY_EXIT_CODES:
            yield from _describe(f"pyetcdctl {command}", where, has_output=False)
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))  # it does not listen
            port = closed.getsockname()[1]
            nowhere = ["--command-timeout", "100ms", "--endpoints", f"127.0.0.1:{port}"]
            for command in WITHOUT_SERVER:
                code, _ = _run([*nowhere, *command.split()])
                yield f"pyetcdctl {command} without a server: exit code {code}"
        os.environ["ETCDCTL_API"] = "2"
        for command in V2_COMMANDS:
            yield from _describe(f"ETCDCTL_API=2 pyetcdctl {command}", where)
        for command in V2_MISTAKES:
            yield from _describe(f"ETCDCTL_API=2 pyetcdctl {command}", where, has_output=False)


def _describe(line: str, where: list[str], *, has_output: bool = True) -> Iterator[str]:
    """Run a command line, and yield its exit code and the parts of its output."""
    code, text = _run([*where, *line.partition("pyetcdctl ")[2].split()])
    yield f"{line}: exit code {code}"
    if has_output:
        yield from (f"{line}: {part}" for part in _parts(line.partition("-w ")[2], text))


def _run(args: list[str]) -> tuple[int, str]:
    """Return the exit code of a command, and what it has printed to the standard output."""
    none, out, err = (io.TextIOWrapper(io.BytesIO(), "utf-8", write_through=True) for _ in "123")
    with mock.patch("sys.stdin", none), redirect_stdout(out), redirect_stderr(err):
        code = run(args)
    out.seek(0)
    return code, out.read()


def _parts(name: str, text: str) -> set[str]:
    """Return the columns or fields of an output."""
    lines = text.splitlines()
    if name == "json" and text.startswith(("{", "[")):
        return {part for line in lines if line for part in _fields(json.loads(line))}
    if name == "fields" and all(" : " in line for line in lines if line):
        return {f"field {line.partition(' : ')[0]}" for line in lines if line}
    if name == "table" and lines and lines[0].startswith("+"):
        return {
            f"column {i} {cell.strip()}" for i, cell in enumerate(lines[1].strip("|").split("|"), 1)
        }
    return {
        f"line {number}, column {i} is {_kind(cell)}"
        for number, line in enumerate(lines, 1)
        for i, cell in enumerate(line.split(", "), 1)
    }


def _fields(value: Any, path: str = "") -> Iterator[str]:
    """Yield the names in a JSON document, with the types of their values."""
    if isinstance(value, dict):
        for name, item in value.items():
            yield from _fields(item, f"{path}.{name}")
    elif isinstance(value, list):
        for item in value:
            yield from _fields(item, f"{path}[]")
    else:
        yield f"field {path} is {type(value).__name__}"


def _kind(cell: str) -> str:
    """Replace the values in a text by their kinds."""
    for pattern, kind in _KINDS.items():
        cell = re.sub(pattern, kind, cell)
    return cell.strip()
