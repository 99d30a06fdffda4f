"""Prints responses in the output formats of etcdctl 3.

A command passes its response's lines and fields to `show`. The JSON and protobuf forms are derived
from the message itself.
"""

import binascii
import re
import sys
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from enum import IntEnum
from itertools import batched, starmap
from os import get_terminal_size
from typing import Any, Final, TypeAlias

import click

from pyetcd.ctl.settings import Failed, Settings
from pyetcd.ctl.v3.connection import Exit, failure
from pyetcd.protocol.messages import Message, rpc
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.v2_errors import go_json

# The names and values printed in the `fields` format
Fields: TypeAlias = Iterable[tuple[str, object]]
KeysAnswer: TypeAlias = (
    rpc.RangeResponse | rpc.PutResponse | rpc.DeleteRangeResponse | rpc.TxnResponse
)


class Plain(str):
    """A value that the `fields` format prints without quotes."""

    __slots__ = ()


class Id(int):
    """A cluster or member ID, which the `fields` format prints in hexadecimal with --hex."""

    __slots__ = ()
    digits = 0


class LeaseId(Id):
    """A lease ID, which --hex pads to 16 digits."""

    __slots__ = ()
    digits = 16


_LINES_PER_WRITE: Final = 100
# Control characters, line separators, and characters that change the writing direction
_MISLEADING: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
_ESCAPES: Final = {
    '"': '\\"',
    "\\": "\\\\",
    "\a": "\\a",
    "\b": "\\b",
    "\f": "\\f",
    "\n": "\\n",
    "\r": "\\r",
    "\t": "\\t",
    "\v": "\\v",
}


def show(
    settings: Settings,
    answer: Message,
    lines: Iterable[str],
    *,
    fields: Fields | None = None,
    table: tuple[Sequence[str], Sequence[Sequence[str]]] | None = None,
) -> None:
    """Print a response as `lines`, `fields` or `table`, depending on the output format.

    Raises Failed if the response does not support the selected format.
    """
    match settings.output:
        case "simple":
            _show_lines(lines)
        case "json":
            show_json(go_fields(answer))
        case "protobuf":
            click.echo(answer.encode(), nl=False)
        case "fields" if fields is not None:
            show_fields(fields, settings.hex)
        case "table" if table is not None:
            show_table(*table)
        case form:
            raise unsupported(form)


def unsupported(form: str) -> Failed:
    return failure(f"{form} not supported as output format", Exit.BAD_FEATURE)


def show_json(value: object) -> None:
    click.echo(go_json(value))


def show_fields(fields: Fields, as_hex: bool = False) -> None:
    """Print one name and value per line. A field without a name produces an empty line."""

    def line(name: str, value: object) -> str:
        if as_hex and isinstance(value, Id):
            value = Plain(f"{value:0{value.digits}x}")
        return f'"{name}" : {field_text(value)}' if name else ""

    _show_lines(starmap(line, fields))


def _show_lines(lines: Iterable[str]) -> None:
    """Print a short response with one write, because a script may read one line and close."""
    for part in batched(lines, _LINES_PER_WRITE, strict=False):
        click.echo("\n".join(part))


def _width(text: str) -> int:
    """Return the display width of a string in terminal columns."""
    marks = sum(unicodedata.category(char) in ("Mn", "Me", "Cf") for char in text)
    wide = sum(unicodedata.east_asian_width(char) in ("W", "F") for char in text)
    return len(text) - marks + wide


def show_table(titles: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """Print a table with centered titles and right-aligned cells.

    A table too wide for the terminal is transposed, with as many records side by side as fit.
    """
    widths = [max(map(_width, column)) for column in zip(titles, *rows, strict=True)]
    line = "+".join(["", *("-" * (width + 2) for width in widths), ""])
    # `columns` is 0 if the terminal doesn't report its size.
    if sys.stdout.isatty() and 0 < get_terminal_size().columns < len(line):
        click.echo(_transposed(titles, rows, get_terminal_size().columns))
        return
    centered = []
    for title, width in zip(titles, widths, strict=True):
        left = (width - len(title)) // 2
        centered.append((" " * left + title).ljust(width))
    click.echo("\n".join([line, _row(centered), line]))
    for row in rows:
        cells = zip(row, widths, strict=True)
        click.echo(_row([" " * (width - _width(cell)) + cell for cell, width in cells]))
    if rows:
        click.echo(line)


def _transposed(titles: Sequence[str], rows: Sequence[Sequence[str]], columns: int) -> str:
    def extended(lines: Sequence[str], row: Sequence[str]) -> list[str]:
        width = max(map(_width, lines)) + 2
        pairs = zip(lines, row, strict=True)
        return [line + " " * (width - _width(line)) + cell for line, cell in pairs]

    blocks: list[list[str]] = []
    for row in rows:
        if blocks and max(map(_width, wider := extended(blocks[-1], row))) <= columns:
            blocks[-1] = wider
        else:
            blocks.append(extended(titles, row))
    return "\n\n".join("\n".join(line.rstrip() for line in block) for block in blocks)


def show_report(
    settings: Settings,
    json: object,
    fields: Fields | None,
    titles: Sequence[str],
    rows: Sequence[Sequence[str]],
) -> None:
    """Like `show`, but for output that is not a single response message."""
    if settings.output == "json":
        show_json(json)
    elif settings.output == "fields" and fields is not None:
        show_fields(fields, settings.hex)
    elif settings.output == "table":
        show_table(titles, rows)
    elif settings.output == "simple":
        for row in rows:
            click.echo(", ".join(row))
    else:
        raise unsupported(settings.output)


def _row(cells: Iterable[str]) -> str:
    return f"| {' | '.join(cells)} |"


# --------------------------------------------------------------------------- keys and their values


def show_keys(settings: Settings, answer: KeysAnswer) -> None:
    """Print the response to a get, put, delete or transaction."""
    show(settings, answer, answer_lines(answer, settings.hex), fields=answer_fields(answer))


def answer_lines(answer: KeysAnswer, as_hex: bool) -> list[str]:
    """Render a response in the `simple` format."""
    match answer:
        case rpc.RangeResponse():
            return [line for kv in answer.kvs for line in kv_lines(kv, as_hex)]
        case rpc.PutResponse():
            return ["OK", *(kv_lines(answer.prev_kv, as_hex) if answer.prev_kv else ())]
        case rpc.DeleteRangeResponse():
            deleted = [line for kv in answer.prev_kvs for line in kv_lines(kv, as_hex)]
            return [str(answer.deleted), *deleted]
        case rpc.TxnResponse():
            lines = ["SUCCESS" if answer.succeeded else "FAILURE"]
            for operation in answer.responses:
                lines += ["", *answer_lines(chosen(operation), as_hex)]
            return lines


def answer_fields(answer: KeysAnswer, ttls: Mapping[int, int] | None = None) -> Fields:
    """Render a response in the `fields` format. `ttls` maps leases to their remaining TTLs.

    This is lazy, because the fields take more memory than the response, and are rarely printed.
    """
    yield from header_fields(answer)
    match answer:
        case rpc.RangeResponse():
            for kv in answer.kvs:
                yield from kv_fields(kv)
                yield from [("TTL", ttls[kv.lease])] if ttls else []
            yield from [("More", answer.more), ("Count", answer.count)]
        case rpc.PutResponse():
            yield from kv_fields(answer.prev_kv, "Prev") if answer.prev_kv else ()
        case rpc.DeleteRangeResponse():
            yield "Deleted", answer.deleted
            for kv in answer.prev_kvs:
                yield from kv_fields(kv, "Prev")
        case rpc.TxnResponse():
            yield "Succeeded", answer.succeeded
            for operation in answer.responses:
                yield from answer_fields(chosen(operation))


def chosen(operation: rpc.ResponseOp) -> KeysAnswer:
    """Return the response to one operation of a transaction."""
    answer = (
        operation.response_range
        or operation.response_put
        or operation.response_delete_range
        or operation.response_txn
    )
    return answer or rpc.RangeResponse()


def kv_lines(kv: KeyValue, as_hex: bool, *, keys: bool = True) -> list[str]:
    return [text(data, as_hex) for data in ((kv.key, kv.value) if keys else (kv.value,))]


def text(data: bytes, as_hex: bool = False) -> str:
    if as_hex:
        return "".join(f"\\x{byte:02x}" for byte in data)
    return data.decode(errors="surrogateescape")


def key_text(key: bytes, as_hex: bool = False) -> str:
    """Format a key for a report, quoting it if it could forge or hide other lines."""
    name = text(key, as_hex)
    return quoted(name) if _MISLEADING.search(name) else name


def counted(number: int, what: str = "key") -> str:
    return f"1 {what}" if number == 1 else f"{number} {what}s"


def range_text(key: bytes, end: bytes) -> str:
    return f"[{text(key)}, <open ended>" if end == b"\0" else f"[{text(key)}, {text(end)})"


def kv_fields(kv: KeyValue, prefix: str = "") -> list[tuple[str, object]]:
    fields = {
        "Key": kv.key,
        "CreateRevision": kv.create_revision,
        "ModRevision": kv.mod_revision,
        "Version": kv.version,
        "Value": kv.value,
        "Lease": LeaseId(kv.lease),
    }
    return [(prefix + name, value) for name, value in fields.items()]


def header_of(response: Any) -> rpc.ResponseHeader:
    """Return a response's header, or an empty one if the server omitted it."""
    return response.header or rpc.ResponseHeader()


def header_fields(response: Message) -> list[tuple[str, object]]:
    header = header_of(response)
    # Some services omit the revision from their responses.
    revision = [("Revision", header.revision)] if header.revision else []
    return [
        ("ClusterID", Id(header.cluster_id)),
        ("MemberID", Id(header.member_id)),
        *revision,
        ("RaftTerm", header.raft_term),
    ]


# ------------------------------------------------------------------------------------ Go formatting


def field_text(value: object) -> str:
    """Format a value as Go does, with strings quoted."""
    match value:
        case bool():
            return "true" if value else "false"
        case Plain():
            return value
        case IntEnum():
            return value.name
        case bytes() | str():
            return quoted(value)
        case _:
            return str(value)


def quoted(value: bytes | str) -> str:
    """Return a string in double quotes with Go's escape sequences."""
    characters = value if isinstance(value, str) else text(value)
    return f'"{"".join(map(_escaped, characters))}"'


def _escaped(character: str) -> str:
    code = ord(character)
    if character in _ESCAPES:
        return _ESCAPES[character]
    if character.isprintable():
        return character
    if 0xDC80 <= code <= 0xDCFF:  # a byte that is not valid UTF-8
        return f"\\x{code - 0xDC00:02x}"
    if code < 0x80:
        return f"\\x{code:02x}"
    return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"


def go_fields(message: Message) -> dict[str, Any]:
    """Return the fields as Go encodes them in JSON, with enums as numbers and defaults omitted."""
    default = type(message)()
    fields = {
        name: _go_value(getattr(message, name))
        for name in message.fields()
        if getattr(message, name) != getattr(default, name)
    }
    return {"Response": fields} if isinstance(message, rpc.ResponseOp) else fields


def _go_value(value: object) -> object:
    match value:
        case Message():
            return go_fields(value)
        case bytes():
            return binascii.b2a_base64(value, newline=False).decode()
        case list():
            return [_go_value(item) for item in value]
        case IntEnum():
            return int(value)
        case _:
            return value
