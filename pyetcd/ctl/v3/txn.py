"""The `txn` command and the parser for its input."""

import re
import sys
from collections.abc import Callable, Iterator
from typing import Final

import click

from pyetcd.client.v3.kv import fill_if_empty
from pyetcd.ctl.grammar import GoCommand, arguments, switch
from pyetcd.ctl.settings import Failed, Settings, pass_settings
from pyetcd.ctl.v3.arguments import key_range
from pyetcd.ctl.v3.connection import ClusterClient, Exit, bad_arguments, failure, with_cluster
from pyetcd.ctl.v3.keys import delete, get, put, put_request, range_request
from pyetcd.ctl.v3.output import show_keys
from pyetcd.ctl.v3.words import split_words, unquoted
from pyetcd.protocol.messages import rpc

_COMPARISON: Final = re.compile(r'(\w+)\("((?:[^"\\]|\\.)*)"\)\s*(\S+)\s*"((?:[^"\\]|\\.)*)"\s*')
_RESULTS: Final = {
    "=": rpc.CompareResult.EQUAL,
    "!=": rpc.CompareResult.NOT_EQUAL,
    "<": rpc.CompareResult.LESS,
    ">": rpc.CompareResult.GREATER,
}
# Maps etcdctl's target names and abbreviations to compare targets and message fields.
_TARGETS: Final = {
    **dict.fromkeys(("ver", "version"), (rpc.CompareTarget.VERSION, "version")),
    **dict.fromkeys(("c", "create"), (rpc.CompareTarget.CREATE, "create_revision")),
    **dict.fromkeys(("m", "mod"), (rpc.CompareTarget.MOD, "mod_revision")),
    **dict.fromkeys(("val", "value"), (rpc.CompareTarget.VALUE, "value")),
    "lease": (rpc.CompareTarget.LEASE, "lease"),
}


@click.command("txn", cls=GoCommand)
@switch("--interactive", "-i", text="prompt for each section")
@arguments("", bad_arguments("txn command does not accept argument"))
@pass_settings
def txn(settings: Settings, interactive: bool) -> None:
    """Run a transaction read from stdin.

    Enter the conditions, one per line, then the requests to run if every condition holds, and then
    the requests to run otherwise. End each section with an empty line.

    \b
        mod("key") > "0"
        value("other") = "a"

        put key "new value"
        get other

        del key
    """

    def part[T](title: str, parse: Callable[[str], T]) -> list[T]:
        if interactive or sys.stdin.isatty():
            click.echo(title, err=not interactive)
        return [parse(line) for line in read_part()]

    request = rpc.TxnRequest(
        part("compares:", comparison),
        part("success requests (get, put, del):", operation),
        part("failure requests (get, put, del):", operation),
    )
    is_empty = fill_if_empty(request)

    async def action(cluster: ClusterClient) -> None:
        response = await cluster.call(request, rpc.TxnResponse)
        if is_empty:
            response.responses = []
        show_keys(settings, response)

    with_cluster(settings, action)


def read_part() -> Iterator[str]:
    """Yield the lines of stdin up to the next empty line. Raises Failed at EOF."""
    while line := sys.stdin.readline():
        if not line.strip():
            return
        yield line.strip()
    hint = (
        "enter the conditions, then the success requests, then the failure requests; an empty line"
        " ends each part, as in the example of: pyetcdctl txn --help"
    )
    raise failure("EOF", Exit.INVALID_INPUT, hint)


def comparison(line: str) -> rpc.Compare:
    """Parse a condition. Raises Failed if it is malformed."""
    found = _COMPARISON.fullmatch(line)
    if found is None:
        hint = 'quote the key and the value, as in: value("a") = "1"'
        raise failure(f"malformed comparison: {line}", Exit.INVALID_INPUT, hint)
    name, key, operator, value = found.groups()
    if name not in _TARGETS:
        raise _invalid(f"malformed comparison: {line} (unknown target {name})")
    if operator not in _RESULTS:
        raise _invalid(f"malformed comparison: {line} (expected =, !=, < or >)")
    target, field = _TARGETS[name]
    try:
        compare = rpc.Compare(_RESULTS[operator], target, unquoted(key))
        operand = unquoted(value) if field == "value" else int(value, 16 if name == "lease" else 10)
    except ValueError:
        raise _invalid(f"invalid txn compare request: {line}") from None
    setattr(compare, field, operand)
    return compare


def operation(line: str) -> rpc.RequestOp:
    """Parse a `get`, `put` or `del` line. Raises Failed if it is invalid."""
    try:
        name, *words = split_words(line)
        command = next(each for each in (get, put, delete) if (each.name or "").startswith(name))
        if not words:
            raise _invalid(f"invalid txn compare request: {line}")
        flags = command.make_context(command.name, words, click.get_current_context()).params
    except ValueError, StopIteration, click.UsageError, click.exceptions.Exit:
        raise _invalid(f"invalid txn request: {line}") from None
    args = flags.pop("args")
    if command is get:
        if flags.pop("at"):
            raise _invalid(f"use --rev=REVISION instead of --at in a transaction: {line}")
        del flags["print_value_only"], flags["stream"]
        if flags.pop("ttl"):
            raise _invalid("get does not support --ttl in a transaction")
        return rpc.RequestOp(request_range=range_request(args, **flags))
    if command is put:
        if flags.pop("ttl") is not None:
            raise _invalid("put does not support --ttl in a transaction; use --lease")
        return rpc.RequestOp(request_put=put_request(args, **flags, has_stdin=False))
    is_shown = flags.pop("prev_kv")
    del flags["is_range"]
    key, end = key_range("del", args, **flags)
    return rpc.RequestOp(request_delete_range=rpc.DeleteRangeRequest(key, end, is_shown))


def _invalid(text: str) -> Failed:
    return failure(text, Exit.INVALID_INPUT)
