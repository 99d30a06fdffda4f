"""Finds the settings that an exception complains about, without revealing any value.

Exceptions often quote their input, so no message is passed on. A result consists only of the names
of keys, and of names that come from the program.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import islice
from traceback import walk_tb
from typing import Any, Final

from pyetcd.base.parsers.nesting import NameConflict, is_list
from pyetcd.client.v3.settings.report import MAX_FIELDS, Field, Reason

# Limits on the work for huge settings that are wrong throughout
_MAX_EXAMINED: Final = 1000
_MAX_MESSAGE_LENGTH: Final = 10_000
_MAX_DEPTH: Final = 8
_MAX_NAME_LENGTH: Final = 200
_MISSING: Final = "missing"
_KIND: Final = re.compile(r"[\w.]{1,60}")
_NOT_A_LIST: Final = re.compile("list|tuple|set")
# How Python and msgspec begin a message that quotes only the program's own names
_MISSING_ARGUMENT: Final = re.compile(
    r"[\w.<>]+\(\) missing \d+ required |Object missing required "
)
# A name in quotes, or a path such as `$.db.hosts[0]`
_QUOTED: Final = re.compile(r"""(?<=['"`])\$?([\w./\[\]-]+)(?=['"`])""")


def explain(error: BaseException, values: Mapping[str, str]) -> Reason:
    """Return the reason for an exception that a function has raised for these keys."""
    found: dict[str, str] = {}
    # The exception's methods belong to the program, and may fail in any way.
    with suppress(Exception):
        for name, kind in islice(_Search(values).fields(error, _MAX_DEPTH), _MAX_EXAMINED):
            found.setdefault(name[:_MAX_NAME_LENGTH], kind)
    fields = tuple(map(Field._make, islice(found.items(), MAX_FIELDS)))
    return Reason(type(error).__name__, fields, len(found) - len(fields))


class _Search:
    def __init__(self, values: Mapping[str, str]) -> None:
        self._values = values
        # The names directly inside each key and folder
        self._children: dict[str, set[str]] = {key: set() for key in values}
        for key in values:
            while "/" in key:
                key, _, name = key.rpartition("/")
                self._children.setdefault(key, set()).add(name)

    def fields(self, error: BaseException, depth: int) -> Iterator[Field]:
        if isinstance(error, NameConflict):
            yield Field(error.name, "both a key and a folder")
        elif callable(errors := getattr(error, "errors", None)):
            # pydantic's title is the name of a model, or a type such as dict[str,int].
            is_model = getattr(error, "title", "model").isidentifier()
            for item in errors():
                yield from self._located(item["loc"], item["type"], is_model=is_model)
        elif isinstance(error, KeyError) and error.args and _is_constant(error.args[0], error):
            yield Field(error.args[0], _MISSING)
        else:
            yield from self._mentioned(str(error)[:_MAX_MESSAGE_LENGTH], type(error).__name__)
        inner = error.exceptions if isinstance(error, BaseExceptionGroup) else [error.__cause__]
        for cause in inner:
            if cause is not None and depth:
                yield from self.fields(cause, depth - 1)

    def _located(self, location: tuple[Any, ...], kind: str, *, is_model: bool) -> Iterator[Field]:
        """Yield the field of an error in pydantic's format, unless it concerns the whole model."""
        path: list[str] = []
        for position, part in enumerate(location, 1):
            # Other parts are the members of a union, or lie inside a value.
            if (
                "/".join([*path, str(part)]) in self._children
                or (position == len(location) and kind.endswith(_MISSING))
                or (position == 1 and is_model and "extra" not in kind and str(part).isidentifier())
            ):
                path.append(str(part))
        if name := "/".join(path):
            gap = self._gap(name) if _NOT_A_LIST.search(kind) else ""
            yield Field(name, (kind if _KIND.fullmatch(kind) else "invalid") + gap)

    def _gap(self, name: str) -> str:
        """Return a hint if a folder would be a list but for a missing item."""
        items = self._children.get(name)
        if not items or is_list(items) or not all(map(str.isdecimal, items)):
            return ""
        missing = next(number for number in range(len(items)) if str(number) not in items)
        return f", no item {missing}"

    def _mentioned(self, message: str, kind: str) -> Iterator[Field]:
        """Yield the keys whose names or values a message quotes."""
        for word in _QUOTED.findall(message):
            path = re.sub(r"[.\[]", "/", word.replace("]", "")).lstrip("/")
            if word in self._children or path in self._children:
                yield Field(word if word in self._children else path, kind)
            elif _MISSING_ARGUMENT.match(message):
                yield Field(word, _MISSING)
        for key, value in self._values.items():
            if len(value) < len(message) and repr(value) in message:
                yield Field(key, kind)


def _is_constant(name: object, error: BaseException) -> bool:
    """Return whether a string is written in the code that has raised an error."""
    constants = (
        item
        for frame, _ in walk_tb(error.__traceback__)
        for constant in frame.f_code.co_consts
        for item in (constant if isinstance(constant, tuple) else [constant])
    )
    return isinstance(name, str) and name in constants
