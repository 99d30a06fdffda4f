"""Turns help texts, which are written for a terminal, into Markdown."""

import re
from collections.abc import Iterable

# What a reader would type: flags, <arguments>, variables, metrics, paths, URLs and wildcards
_LITERAL = re.compile(
    r"""
    `[^`]+`
    | (?<![\w-]) --[a-z][\w-]*(?:=[\w-]+)?
    | <\w+>
    | (?<![\w/]) (?:\w+://|/)[\w/*.:-]*[\w/*]
    | \$?\b[A-Za-z0-9]+(?:_[A-Za-z0-9]+)+(?:=\w+)?
    | \$[A-Z]+
    | \*
    """,
    re.VERBOSE,
)


def prose(text: str) -> str:
    """Return a text as one line, with its flags and other literals formatted as code."""
    return _LITERAL.sub(lambda found: f"`{found[0].strip('`')}`", " ".join(text.split()))


def sentence(text: str) -> str:
    """Return a text as `prose` does, but as a sentence. Names such as etcd stay in lowercase."""
    text = prose(text).removesuffix(".")
    is_name = re.match(r"(etcd|v\d|[b-z])\b", text)
    return f"{text}." if is_name else f"{text[0].upper()}{text[1:]}."


def code(lines: str) -> str:
    """Return a code block that the manual's tests do not run."""
    return "\n".join(f"    {line}".rstrip() for line in lines.splitlines())


def table(head: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    names, *lines = (f"| {' | '.join(cells)} |" for cells in (head, *rows))
    return "\n".join([names, "|---" * (names.count("|") - 1) + "|", *lines])
