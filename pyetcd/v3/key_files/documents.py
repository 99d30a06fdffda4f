"""Parses YAML or JSON into a tree of strings, incrementally and with bounded memory.

This module builds the tree from PyYAML's events, because PyYAML's composer can neither pause nor
limit the depth. JSON is not passed to PyYAML, which rejects surrogate pairs and long names.
"""

import binascii
import json
import re
from collections.abc import Callable, Generator, Iterator
from typing import Final, NamedTuple

import yaml

MAX_DEPTH: Final = 64
# The limit on %TAG directives, needed because libyaml parses them in quadratic time without pausing
_MAX_DIRECTIVES: Final = 20
_LOADER: Final = getattr(yaml, "CBaseLoader", yaml.BaseLoader)
_STANDARD_TAG: Final = "tag:yaml.org,2002:"
_JSON_START: Final = re.compile(r"\s*[{\[]")
_FLOW_YAML_START: Final = re.compile(r"\s*\{\s*[\w'/][^\s:]{,200}: ")
_JSON_SPACE: Final = re.compile(r"[ \t\r\n]*")
_JSON_SCALARS: Final = json.JSONDecoder(parse_int=str, parse_float=str, parse_constant=str)
# These match a comment that was probably meant as the value (color: #ff0000), or as the end of
# the value (title: Issue #42).
LOST_VALUE: Final = re.compile(r"[ \t]+(#+[^\s#]\S{,200})")
LOST_END: Final = re.compile(r"[ \t]+(#(?:[0-9]+|[0-9a-fA-F]{3}|[0-9a-fA-F]{6,8}))\b")
TEXT_OR_COMMENT: Final = "quote it if it is text, or add a space after # if it is a comment"
# YAML's numbers in base 8, 16, 2 and 60, and its infinities. Python misreads or rejects these.
_OTHER_NUMBER: Final = re.compile(
    r"[-+]?(0[0_]*+[1-7]_*+[0-7][0-7_]*|0[xob][0-9a-fA-F_]+|[1-9][0-9_]*+(:[0-5]?[0-9])+(\.[0-9_]*)?"
    r"|\.(inf|Inf|INF|nan|NaN|NAN))"
)
# A line of the formats that are only recognized by their file names, and the hint for it
ASSIGNMENT: Final = r"(export )?[\w.-]+ *=|\[\[?[A-Za-z_][\w.-]*\]"
OTHER_FORMAT: Final = "looks like TOML or .env, which needs that file extension or --format"
# Common mistakes that explain a syntax error on the same or the next line
_MISTAKES: Final = {
    r"\s*```": "is a Markdown fence",
    r"\s*/[/*] ": "is a comment, which only YAML allows, and only after #",
    r".*:\xa0": "has a no-break space after its colon",
    r' *\t\s*[^\s"\]{}]': "is indented with a tab instead of spaces",
    ASSIGNMENT: OTHER_FORMAT,
}

# A generator that computes a T incrementally. Each step handles one value and yields its size in
# bytes.
type Steps[T] = Generator[int, None, T]


class InvalidFile(ValueError):
    """A file that cannot be imported. The message gives the cause, and the line if there is one."""

    def __init__(self, cause: str, line: int = 0) -> None:
        super().__init__(f"line {line}: {cause}" if line else cause)


class Node(NamedTuple):
    """A scalar, a list or a mapping. A YAML alias resolves to the same node as its anchor."""

    line: int
    content: str | bytes | list[Node] | dict[str, Node]
    # Whether a scalar is written so that other parsers may read it as a number or as null
    is_plain: bool = False


def parse(
    data: bytes, warn: Callable[[str], None] = lambda _: None, *, named: str = ""
) -> Steps[Node | None]:
    """Parse a file and return its root, or None if it is empty. Raises InvalidFile if malformed.

    `warn` is called for constructs that probably don't mean what the author intended. `named` is
    the format that the file's name suggests, if any. A file that begins with a bracket must be
    valid JSON unless it is named YAML, because YAML would silently misread many mistakes in JSON.
    """
    text = decoded(data)
    try:
        if _JSON_START.match(text):
            try:
                return (yield from _Json(text).document())
            except json.JSONDecodeError:
                if named != "yaml":
                    raise
        try:
            return (yield from _Yaml(text, warn).document())
        except yaml.YAMLError:
            if named != "json":
                raise
        return (yield from _Json(text).document())
    except json.JSONDecodeError as error:
        cause = f"invalid JSON in column {error.colno}: {error.msg.removesuffix(' at')}"
        if text[: error.pos].rstrip().endswith(",") and text.startswith(("}", "]"), error.pos):
            cause = "invalid JSON: remove the comma before the closing bracket"
        elif _FLOW_YAML_START.match(text):
            cause += "; if this is YAML, name the file *.yaml or begin it with ---"
        raise InvalidFile(cause + likely_cause(text, error.lineno), error.lineno) from None
    except yaml.MarkedYAMLError as error:
        start, end = (
            mark.line + 1 if mark else 0 for mark in (error.context_mark, error.problem_mark)
        )
        context = (
            f" ({error.context} from line {start})" if error.context and 0 < start < end else ""
        )
        raise InvalidFile(
            f"invalid YAML: {error.problem}{context}{likely_cause(text, end)}", end
        ) from None
    except yaml.reader.ReaderError as error:
        character = chr(error.character)
        cause = f"YAML allows the character {character!r} only as an escape in double quotes"
        raise InvalidFile(cause, text.count("\n", 0, text.find(character)) + 1) from None


def from_base64(node: Node) -> bytes:
    """Decode a base64 scalar, which may span several lines. Raises InvalidFile."""
    try:
        if isinstance(node.content, str):
            return binascii.a2b_base64(
                node.content.encode().translate(None, b" \t\r\n"), strict_mode=True
            )
    except ValueError:
        pass
    raise InvalidFile("invalid base64", node.line)


def excerpt(name: str) -> str:
    """Return a name in quotes for an error message, shortened if necessary."""
    return json.dumps(name if len(name) <= 200 else f"{name[:200]}...", ensure_ascii=False)


def decoded(data: bytes) -> str:
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = error.object[: error.start].count(b"\n") + 1
        raise InvalidFile("the text is not valid UTF-8; save the file as UTF-8", line) from None


def likely_cause(text: str, line: int, mistakes: dict[str, str] = _MISTAKES) -> str:
    """Return a hint to append to a syntax error, because parsers rarely name the actual mistake."""
    lines = text.split("\n", line)
    for number in (line, line - 1, 1):
        for pattern, cause in mistakes.items() if 0 < number <= len(lines) else ():
            if re.match(pattern, lines[number - 1][:1000]):
                return f"; line {number} {cause}"
    return ""


def is_other_number(text: str) -> bool:
    """Return whether YAML reads a plain scalar as a number that is not written in decimal."""
    return len(text) <= 100 and _OTHER_NUMBER.fullmatch(text) is not None


def check_depth(depth: int, line: int) -> None:
    if depth > MAX_DEPTH:
        raise InvalidFile(f"the file is nested more than {MAX_DEPTH} levels deep", line)


def _add(mapping: dict[str, Node], name: Node, value: Node) -> None:
    if not isinstance(name.content, str):
        raise InvalidFile("a name must be a string; put it in quotes", name.line)
    if first := mapping.get(name.content):
        cause = f"{excerpt(name.content)} is in the file twice, first on line {first.line}"
        raise InvalidFile(cause, name.line)
    mapping[name.content] = value._replace(line=name.line)


class _Yaml:
    def __init__(self, text: str, warn: Callable[[str], None]) -> None:
        self._text = text
        self._warn = warn
        directives = re.finditer(r"%TAG(?<![^\n\r\x85\u2028\u2029]%TAG)", text)
        if any(count == _MAX_DIRECTIVES for count, _ in enumerate(directives)):
            raise InvalidFile(f"the file has more than {_MAX_DIRECTIVES} %TAG directives")
        self._events: Iterator[yaml.Event] = yaml.parse(text, _LOADER)
        self._anchors: dict[str, Node] = {}

    def document(self) -> Steps[Node | None]:
        found = None
        for event in self._events:
            if isinstance(event, yaml.NodeEvent):
                node = yield from self._node(event, 0)
                if node.content != "":
                    if found:
                        cause = "a second YAML document starts here; import each one separately"
                        raise InvalidFile(cause, node.line)
                    found = node
        return found

    def _node(self, event: yaml.Event, depth: int) -> Steps[Node]:
        assert isinstance(event, yaml.NodeEvent), event
        line = event.start_mark.line + 1 if event.start_mark else 0
        check_depth(depth, line)
        value, tag = getattr(event, "value", ""), getattr(event, "tag", None) or ""
        yield len(value) + len(tag)
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                alias = excerpt(f"*{event.anchor}")
                raise InvalidFile(f"{alias} has no anchor before it; quote it if it is text", line)
            return self._anchors[event.anchor]
        if tag and not tag.startswith(_STANDARD_TAG) and not (tag == "!" and value):
            raise InvalidFile(f"unknown tag {excerpt(tag)}; quote it if it is text", line)
        is_plain = tag != f"{_STANDARD_TAG}str" if tag else not getattr(event, "style", None)
        node = Node(line, value, is_plain)
        if isinstance(event, yaml.ScalarEvent) and not event.style and event.end_mark and depth:
            pattern = LOST_END if value else LOST_VALUE
            if lost := pattern.match(self._text, event.end_mark.index):
                result = f"is only {excerpt(value)}" if value else "is empty"
                cause = f"{excerpt(lost[1])} starts a comment, so the value {result}"
                raise InvalidFile(f"{cause}; {TEXT_OR_COMMENT}", event.end_mark.line + 1)
        if isinstance(event, yaml.MappingStartEvent):
            node = Node(line, (yield from self._mapping(depth + 1)))
        elif isinstance(event, yaml.SequenceStartEvent):
            node = Node(line, (yield from self._list(depth + 1)))
        elif tag == f"{_STANDARD_TAG}binary":
            node = Node(line, from_base64(node))
        if event.anchor:
            self._anchors[event.anchor] = node
        return node

    def _list(self, depth: int) -> Steps[list[Node]]:
        items = []
        while not isinstance(event := next(self._events), yaml.SequenceEndEvent):
            items.append((yield from self._node(event, depth)))
        return items

    def _mapping(self, depth: int) -> Steps[dict[str, Node]]:
        mapping: dict[str, Node] = {}
        merged: list[Node] = []
        while not isinstance(event := next(self._events), yaml.MappingEndEvent):
            name = yield from self._node(event, depth)
            value = yield from self._node(next(self._events), depth)
            plain = event.value if isinstance(event, yaml.ScalarEvent) and not event.style else ""
            if plain.startswith("\N{NO-BREAK SPACE}"):
                # No-break spaces, common in text from the web, would become part of the name.
                raise InvalidFile("the line is indented with no-break spaces", name.line)
            if is_other_number(plain):
                cause = f"the name {excerpt(plain)} is stored as written, although YAML reads it as"
                self._warn(f"line {name.line}: {cause} a number; quote it if it is text")
            if plain == "<<" and isinstance(value.content, dict | list):
                merged += value.content if isinstance(value.content, list) else [value]
                yield len(value.content) * 8
            else:
                _add(mapping, name, value)
        for source in merged:
            if not isinstance(source.content, dict):
                raise InvalidFile("<< can only merge mappings", source.line)
            yield 0
            for inherited, value in source.content.items():
                mapping.setdefault(inherited, value)
                yield 0
        return mapping


class _Json:
    """A JSON parser that handles objects and arrays itself, and leaves scalars to `json`."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._line = 1

    def document(self) -> Steps[Node]:
        node = yield from self._node(0)
        if self._peek():
            raise json.JSONDecodeError("Extra data", self._text, self._at)
        return node

    def _node(self, depth: int) -> Steps[Node]:
        first, start, line = self._peek(), self._at, self._line
        check_depth(depth, line)
        if first not in ("[", "{"):
            value, self._at = _JSON_SCALARS.raw_decode(self._text, start)
            yield self._at - start
            if first == '"':
                return Node(line, value)
            return Node(line, self._text[start : self._at], is_plain=True)
        yield 0
        if first == "[":
            items = []
            for _ in self._items("]"):
                items.append((yield from self._node(depth + 1)))
            return Node(line, items)
        mapping: dict[str, Node] = {}
        for _ in self._items("}"):
            if self._peek() != '"':
                raise json.JSONDecodeError("Expecting a quoted name", self._text, self._at)
            name = yield from self._node(depth + 1)
            self._expect(":")
            _add(mapping, name, (yield from self._node(depth + 1)))
        return Node(line, mapping)

    def _items(self, end: str) -> Iterator[None]:
        """Consume the brackets and commas of a collection, pausing before each item."""
        self._at += 1
        if self._peek() != end:
            yield
            while self._peek() == ",":
                self._at += 1
                yield
        self._expect(end)

    def _expect(self, sign: str) -> None:
        if self._peek() != sign:
            expected = "':'" if sign == ":" else f"',' or '{sign}'"
            raise json.JSONDecodeError(f"Expecting {expected}", self._text, self._at)
        self._at += 1

    def _peek(self) -> str:
        """Skip whitespace, and return the next character, or "" at the end."""
        space = _JSON_SPACE.match(self._text, self._at)
        if space and space[0]:
            self._at = space.end()
            self._line += space[0].count("\n")
        return self._text[self._at : self._at + 1]
