"""Turns a file into keys. The web UI and pyetcdctl both import through `KeyFileReader`."""

import re
from collections.abc import Iterator
from typing import Final

from pyetcd.base.parsers.folder import as_folder
from pyetcd.protocol.messages import DecodeError
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.v3.key_files.alterations import Alterations
from pyetcd.v3.key_files.documents import (
    ASSIGNMENT,
    OTHER_FORMAT,
    InvalidFile,
    Node,
    Steps,
    excerpt,
    from_base64,
    parse,
)
from pyetcd.v3.key_files.env_file import parse_env
from pyetcd.v3.key_files.formats import SETTINGS_FORMATS, format_of
from pyetcd.v3.key_files.toml_file import parse_toml
from pyetcd.v3.key_files.writing import escaped_name

# Aliases and long folder names can make a small file expand without bound, so the total size of its
# keys and values is limited to `_FREE_BYTES` plus `_GROWTH` times the size of the file. Each item
# adds an extra `_OVERHEAD_BYTES` to that total.
_FREE_BYTES: Final = 8 << 20
_GROWTH: Final = 16
_OVERHEAD_BYTES: Final = 32
_MAX_WARNINGS: Final = 20
_RANGE_FIELDS: Final = {"header", "kvs", "more", "count"}
_LEASE: Final = re.compile(r"-?[0-9]{1,19}")
_UI_ESCAPES: Final = {byte: f"\\x{byte:02x}" for byte in range(256) if not 0x20 <= byte < 0x7F}

NO_VALUES: Final = "the file lists keys without values, as get --keys-only does"
USE_EXPORT: Final = "create the file with pyetcdctl export"


class KeyFileReader:
    """Reads the keys of one file. `strip` is removed from each name, and then `prefix` is added."""

    def __init__(
        self,
        data: bytes,
        *,
        prefix: bytes = b"",
        strip: bytes = b"",
        needs_values: bool = True,
        file_name: str = "",
        file_format: str = "",
    ) -> None:
        """Prepare to read `data`, whose format follows from `file_name` unless it is given.

        A key listing without values is rejected unless `needs_values` is false, in which case the
        caller must check `lacks_values`.
        """
        self._data = data
        self.format = file_format or format_of(file_name, data)
        self._prefix = as_folder(prefix)
        self._strip = as_folder(strip)
        self._lines: dict[bytes, int] = {}
        self._needs_values = needs_values
        self._alterations = Alterations(self.format)
        self.kvs: list[KeyValue] = []
        # The final key of each list that is not inside another one. Such a list replaces that key
        # and all keys in the folder of that name.
        self.lists: list[bytes] = []
        # Whether the file is `get` output or has a slash in a top-level name, as exports do
        self.has_paths = False
        # Whether the file is `get` output without any values, because it was made with --keys-only
        # or because all values are empty
        self.lacks_values = False
        # Warnings about constructs that probably don't mean what the author intended
        self.warnings: list[str] = []

    def read(self) -> list[KeyValue]:
        """Read the whole file and return its keys. Raises InvalidFile if it cannot be imported."""
        for _ in self.steps():
            pass
        return self.kvs

    def steps(self) -> Iterator[int]:
        """Fill `kvs` incrementally, yielding each step's size in bytes. Raises InvalidFile."""
        left = _FREE_BYTES + _GROWTH * len(self._data)
        for size in self._document():
            left -= size + _OVERHEAD_BYTES
            if left < 0:
                raise InvalidFile("aliases or nested names expand to too much data; split the file")
            yield size

    def _parse(self) -> Steps[Node | None]:
        if self.format == "toml":
            return parse_toml(self._data)
        if self.format == "env":
            return (yield from parse_env(self._data, self._warn))
        return (yield from parse(self._data, self._warn, named=self.format))

    def _document(self) -> Steps[None]:
        root = yield from self._parse()
        if root is None:
            raise InvalidFile("the file contains no keys")
        if not isinstance(root.content, dict):
            cause = 'expected names with values, such as "/app/color: red"'
            if isinstance(root.content, str) and re.match(ASSIGNMENT, root.content[:1000]):
                cause += f"; this {OTHER_FORMAT}"
            raise InvalidFile(cause, root.line)
        may_be_export = self.format not in SETTINGS_FORMATS
        if may_be_export and (listed := _range_response(root.content)) is not None:
            self.has_paths = True
            for node in listed:
                yield self._add(_listed_key(node), node.line)
            self.lacks_values = bool(listed) and not any(
                "value" in _fields(item) for item in listed
            )
            if self.lacks_values and self._needs_values:
                raise InvalidFile(f"{NO_VALUES}, so importing it would empty them; {USE_EXPORT}")
        else:
            for name, node in root.content.items():
                yield from self._top_level(name, node, may_be_export=may_be_export)
        if not self.kvs:
            raise InvalidFile("the file contains no keys")
        if errors := [*self._alterations.errors()]:
            raise InvalidFile("\n".join(errors))
        self.warnings += self._alterations.warnings()

    def _top_level(self, name: str, node: Node, *, may_be_export: bool) -> Steps[None]:
        key = _encoded(name, node.line)
        self.has_paths |= "/" in name
        # Otherwise, the names are whole keys, as in an export, whose values need no check either.
        is_setting = bool(self._prefix) and not self._strip
        if is_setting:
            self._alterations.check_name(key, name)
        if may_be_export and (record := _record(name, node)):
            if _fields(node).keys() == {"text"}:
                self._report_ambiguous_record(name, node.line, is_setting=is_setting)
            elif is_setting:
                self._alterations.add_record(key)
            yield self._add(record, node.line)
            return
        if is_setting or isinstance(node.content, dict):
            self._alterations.check_value(key, node, may_be_exported="/" in name)
        yield from self._flatten(key, node)

    def _warn(self, text: str) -> None:
        if len(self.warnings) < _MAX_WARNINGS:
            self.warnings.append(text)
        else:
            self.warnings[_MAX_WARNINGS:] = ["further warnings are not shown"]

    def _report_ambiguous_record(self, name: str, line: int, *, is_setting: bool) -> None:
        """Report that `name: {text: x}` may be nested data, as `export` never uses this form."""
        problem = (
            f'"text" is taken as the value of {excerpt(name)}; to store it'
            f" under its own key, name it {excerpt(f'{name}/text')} at the top level"
        )
        if is_setting:
            raise InvalidFile(problem, line)
        self._warn(f"line {line}: {problem}")

    def _flatten(self, name: bytes, root: Node) -> Steps[None]:
        # Use an explicit stack, because aliases can nest more deeply than `MAX_DEPTH`. Each level
        # also says whether it is inside a list.
        stack = [(iter([(name, root)]), False)]
        while stack:
            children, is_in_list = stack[-1]
            if (child := next(children, None)) is None:
                stack.pop()
                continue
            name, node = child
            if isinstance(node.content, list) and not is_in_list:
                is_in_list = self._add_list(name)
            if node.content and isinstance(node.content, dict | list):
                stack.append((self._children(name, node.content), is_in_list))
                yield len(name)
            else:
                yield self._add(KeyValue(name, value=_value(node)), node.line)

    def _add_list(self, name: bytes) -> bool:
        """Record a list under its final name, and return whether the prefixes leave it one."""
        folder = name.removesuffix(b"/") + b"/"
        key = _joined(self._prefix, folder[len(self._strip) :]).removesuffix(b"/")
        if has_name := bool(key) and folder.startswith(self._strip):
            self.lists.append(key)
        return has_name

    def _children(
        self, name: bytes, content: list[Node] | dict[str, Node]
    ) -> Iterator[tuple[bytes, Node]]:
        folder = name.removesuffix(b"/") + b"/"
        for child, node in content.items() if isinstance(content, dict) else enumerate(content):
            encoded = _encoded(str(child), node.line)
            self._alterations.check_name(folder + encoded, str(child))
            self._alterations.check_value(folder + encoded, node)
            yield _joined(folder, encoded), node

    def _add(self, kv: KeyValue, line: int) -> int:
        """Add a key under its final name, and return its size."""
        if not kv.key.startswith(self._strip):
            raise InvalidFile(f"{_shown(kv.key)} does not start with {_shown(self._strip)}", line)
        name = kv.key[len(self._strip) :]
        key = _joined(self._prefix, name)
        if not kv.key or not key:
            raise InvalidFile("a key has no name", line)
        if key in self._lines:
            first = f", first on line {self._lines[key]}" if line else ""
            raise InvalidFile(f"{_shown(key)} is in the file twice{first}", line)
        self._lines[key] = line
        self.kvs.append(KeyValue(key, value=kv.value, lease=kv.lease))
        return len(key) + len(kv.value)


def _joined(prefix: bytes, name: bytes) -> bytes:
    return prefix + (name.removeprefix(b"/") if prefix.endswith(b"/") else name)


def _value(node: Node) -> bytes:
    if isinstance(node.content, str):
        return _encoded(node.content, node.line)
    if isinstance(node.content, bytes):
        return node.content
    return b"[]" if isinstance(node.content, list) else b"{}"


def _encoded(text: str, line: int) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError:
        raise InvalidFile("a \\u escape is only half of a surrogate pair", line) from None


def _shown(key: bytes) -> str:
    return excerpt(key.decode(errors="backslashreplace"))


def _record(name: str, node: Node) -> KeyValue | None:
    """Return the key that a record describes, or None if the node is ordinary data."""
    fields = node.content
    if not isinstance(fields, dict) or len(fields) > 3:
        return None
    texts = {
        field: child.content for field, child in fields.items() if isinstance(child.content, str)
    }
    if len(texts) < len(fields) or fields.keys() - {"key", "lease"} not in ({"text"}, {"base64"}):
        return None
    if not _LEASE.fullmatch(lease := texts.get("lease", "0")):
        return None
    key = _binary_name(name, fields["key"]) if "key" in fields else _encoded(name, node.line)
    value = _value(fields["text"]) if "text" in fields else from_base64(fields["base64"])
    return KeyValue(key, value=value, lease=int(lease))


def _binary_name(name: str, node: Node) -> bytes:
    """Decode a record's `key` field. Raises InvalidFile if the key does not match `name`."""
    try:
        # Truncate the key so that it is cheap to escape. A key longer than `name` cannot match.
        key = from_base64(node)[: len(name) + 1]
    except InvalidFile:
        key = b""
    # The web UI and pyetcdctl escape names differently, so accept either form.
    in_ui = key.decode("latin-1").translate(_UI_ESCAPES)
    if not key or not name.startswith((escaped_name(key), in_ui)):
        cause = f'the field "key" of {excerpt(name)} is not that name in base64'
        fix = f"if it is ordinary data, name it {excerpt(f'{name}/key')} at the top level"
        raise InvalidFile(f"{cause}; {fix}", node.line)
    return key


def _range_response(root: dict[str, Node]) -> list[Node] | None:
    """Return the keys in the output of `get --write-out=json`; None for any other file."""
    if len(root) > len(_RANGE_FIELDS) or not root.keys() <= _RANGE_FIELDS:
        return None
    if "kvs" in root:
        return root["kvs"].content if isinstance(root["kvs"].content, list) else None
    header = root["header"].content if "header" in root else None
    return [] if isinstance(header, dict) and "cluster_id" in header else None


def _fields(node: Node) -> dict[str, Node]:
    return node.content if isinstance(node.content, dict) else {}


def _listed_key(node: Node) -> KeyValue:
    fields = _fields(node)
    wanted = {name: fields[name].content for name in ("key", "value", "lease") if name in fields}
    try:
        if all(isinstance(value, str) for value in wanted.values()):
            return KeyValue.from_json(wanted)
    except DecodeError:
        pass
    raise InvalidFile('each item of "kvs" must have a key and a value in base64', node.line)
