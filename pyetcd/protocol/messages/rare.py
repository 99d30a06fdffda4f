"""The base class of infrequent messages, which are encoded and decoded from a field table.

For frequent messages, `scripts/v3_messages.py` generates faster, specialized code instead.
"""

from typing import Any, ClassVar, Final, NamedTuple, Self, dataclass_transform

from pyetcd.protocol.messages.message import Fields, Kind, Message, add_message
from pyetcd.protocol.messages.wire import add_bytes, add_number, read_field, read_text, varint

# The wire type of length-delimited fields, such as strings
_BYTES: Final = 2


class _Field(NamedTuple):
    number: int
    kind: Kind | list[Kind]
    is_optional: bool


class _Row(NamedTuple):
    name: str
    kind: Kind
    is_repeated: bool


def field(number: int, kind: Kind | list[Kind], *, is_optional: bool = False) -> Any:
    """Declare a field with its protobuf number and its kind.

    An optional field is None when absent, and is sent even if it is 0. `float` fields are supported
    only in JSON.
    """
    return _Field(number, kind, is_optional)


@dataclass_transform()
class RareMessage(Message):
    """A message whose class lists its fields, such as `name: str = field(2, str)`."""

    _fields: ClassVar[Fields]
    _rows: ClassVar[dict[int, _Row]]  # the fields, keyed by protobuf tag
    _lists: ClassVar[list[str]]  # the names of repeated fields

    def __init_subclass__(cls) -> None:
        found = {name: item for name, item in vars(cls).items() if isinstance(item, _Field)}
        cls._fields = {name: item.kind for name, item in found.items()}
        cls._rows = {}
        for name, (number, kinds, is_optional) in found.items():
            kind = kinds[0] if isinstance(kinds, list) else kinds
            is_part = isinstance(kind, type) and issubclass(kind, Message)
            tag = number << 3 | (_BYTES if is_part or kind in (bytes, str) else 0)
            cls._rows[tag] = _Row(name, kind, isinstance(kinds, list))
            default = kind() if kind in (bytes, str, bool) else 0
            setattr(cls, name, None if is_part or is_optional else default)
        cls._lists = [row.name for row in cls._rows.values() if row.is_repeated]

    def __init__(self, *values: object, **named: object) -> None:
        for name in self._lists:
            setattr(self, name, [])
        for name, value in zip(self._fields, values, strict=False):
            setattr(self, name, value)
        for name, value in named.items():
            setattr(self, name, value)

    def write(self, parts: list[bytes]) -> int:
        size = 0
        for tag, (name, kind, is_repeated) in self._rows.items():
            value = getattr(self, name)
            # Omit a field that has its default value, which is None for optional fields.
            default = getattr(type(self), name)
            for item in value if is_repeated else [] if value == default else [value]:
                if isinstance(item, Message):
                    size += add_message(parts, varint(tag), item)
                elif tag & 7 == _BYTES:
                    size += add_bytes(parts, varint(tag), item.encode() if kind is str else item)
                else:
                    size += add_number(parts, varint(tag), item)
        return size

    @classmethod
    def decode(cls, data: bytes) -> Self:
        message = cls()
        at = 0
        while at < len(data):
            tag, number, at = read_field(data, at)
            row = cls._rows.get(tag)
            if row is None:
                continue
            value: Any = data[at - number : at] if tag & 7 == _BYTES else number
            if row.kind is str:
                value = read_text(value)
            elif row.kind is bool:
                value = number != 0
            elif isinstance(row.kind, range):
                value &= row.kind[-1] if row.kind[0] == 0 else -1
            elif issubclass(row.kind, Message):
                value = row.kind.decode(value)
            if row.is_repeated:
                getattr(message, row.name).append(value)
            else:
                setattr(message, row.name, value)
        return message

    def fields(self) -> Fields:
        return self._fields
