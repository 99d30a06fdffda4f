"""Parses a .env file as python-dotenv does, but skips no invalid line and expands no variable.

Messages never quote a value, because these files often hold secrets.
"""

import re
from collections.abc import Callable
from io import StringIO
from typing import Final

from dotenv.parser import parse_stream

from pyetcd.v3.key_files.documents import (
    LOST_END,
    LOST_VALUE,
    TEXT_OR_COMMENT,
    InvalidFile,
    Node,
    Steps,
    decoded,
    excerpt,
)

# python-dotenv would also take another language's comment sign as part of a name.
_NAME: Final = re.compile(r"/?\w[\w./:-]*")
# A quoted Windows path that loses a backslash: "C:\temp" or ".\bin", '\\server\share', 'C:\data\'
_ESCAPE_IN_PATH: Final = re.compile(
    r"""\s*(?:
        "(?:[A-Za-z]:|\.\.?(?=\\)|%\w+%)[^"]*(?<!\\)\\[abfnrtv]
        | ["']\\\\[\w.$?-]+\\[^\\]
        | (["'])[A-Za-z]:[^"'\n]*(?<!\\)\\\1[ \t]*(?:\n|$|\#)
    )""",
    re.VERBOSE,
)
_UNQUOTE: Final = "looks like a Windows path; remove the quotes to keep its backslashes"
_VARIABLE: Final = re.compile(r"\$\{\w")


def parse_env(data: bytes, warn: Callable[[str], None]) -> Steps[Node]:
    """Return a mapping of the file's variables. Raises InvalidFile if a line is malformed."""
    variables: dict[str, Node] = {}
    for name, value, original, is_invalid in parse_stream(StringIO(decoded(data), newline=None)):
        yield len(original.string)
        # The original text begins with the blank lines that precede the statement.
        statement = original.string.lstrip()
        line = original.line + original.string.count("\n") - statement.count("\n")
        written = statement.partition("=")[2]
        if is_invalid and _ESCAPE_IN_PATH.match(written):
            raise InvalidFile(f"the quotes do not match, and the value {_UNQUOTE}", line)
        if is_invalid:
            raise InvalidFile("expected NAME=value, with matching quotes if there are any", line)
        if name is None:
            continue
        if value is None or not _NAME.fullmatch(name):
            raise InvalidFile("expected NAME=value, or a comment that starts with #", line)
        if earlier := variables.get(name):
            warn(f"line {line}: {excerpt(name)} replaces its value from line {earlier.line}")
        if mistake := _mistake(value, written):
            raise InvalidFile(f"the value of {excerpt(name)} {mistake}", line)
        variables[name] = Node(line, value)
    return Node(1, variables)


def _mistake(value: str, written: str) -> str:
    """Return why a value is not what its author has meant and how to correct it, or else ""."""
    quote = written.lstrip()[:1]
    if quote != "'" and _VARIABLE.search(value):
        return "contains ${...}, which is not expanded; write it out, or use single quotes for text"
    if quote in ("\N{LEFT DOUBLE QUOTATION MARK}", "\N{LEFT SINGLE QUOTATION MARK}"):
        return "would keep its typographic quotes; use straight ones"
    if _ESCAPE_IN_PATH.match(written):
        return _UNQUOTE
    if LOST_VALUE.match(written):
        return f"is empty, because # starts a comment; {TEXT_OR_COMMENT}"
    if quote not in "'\"" and LOST_END.match(written, written.find(value) + len(value)):
        return f"ends at #, which starts a comment; {TEXT_OR_COMMENT}"
    return ""
