"""Finds the `bool` fields that hold a string, since Python treats "false" as true.

Dataclasses and similar classes accept any value, whatever their annotations say.
"""

from annotationlib import Format
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import (
    Annotated,
    Any,
    ClassVar,
    Final,
    TypeAliasType,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

_COLLECTIONS: Final = list, tuple, set, frozenset


def find_unconverted(value: object, parse: object) -> list[str]:
    """Return the paths of these fields, which consist only of names from the program's classes.

    A TypedDict is a plain dictionary, so only the function that has returned it tells its class.
    """
    declared = parse if isinstance(parse, type) else None
    with suppress(Exception):  # The function belongs to the program.
        declared = declared or get_type_hints(parse, format=Format.FORWARDREF).get("return")
    found: dict[str, None] = {}
    # Holds on to the objects, so that their IDs stay unique.
    seen: dict[tuple[int, int], object] = {}
    pending: list[tuple[str, object, Any]] = [("", value, declared)]
    while pending:
        path, item, annotation = pending.pop()
        if isinstance(item, str):
            kinds = [*_alternatives(annotation)]
            if bool in kinds and all(kind in (bool, type(None)) for kind in kinds):
                found[path.lstrip("/")] = None
        elif (identity := (id(item), id(annotation))) not in seen:
            seen[identity] = item, annotation
            pending += [(path + name, part, kind) for name, part, kind in _parts(item, annotation)]
    return sorted(found)


def _parts(item: object, annotation: Any) -> Iterator[tuple[str, object, Any]]:
    """Yield the name, value and annotation of each field or element."""
    kinds = [kind for kind in _alternatives(annotation) if kind is not type(None)]
    declared = kinds[0] if len(kinds) == 1 else None
    arguments = get_args(declared)
    if fields := _fields(type(item)):  # type: ignore[arg-type]
        for name, kind in fields.items():
            # The attribute belongs to the program, and may fail in any way.
            with suppress(Exception):
                yield f"/{name}", getattr(item, name), kind
    elif isinstance(item, Mapping):
        # A constructor leaves a dictionary where the annotation names another class.
        fields = _fields(declared) if isinstance(declared, type) else {}
        for name, child in item.items():
            if name in fields:
                yield f"/{name}", child, fields[name]
            else:
                yield "", child, arguments[-1] if arguments else None
    elif isinstance(item, _COLLECTIONS):
        for position, child in enumerate(item):
            kind = arguments[position] if len(arguments) == len(item) else ...
            yield "", child, arguments[0] if kind is ... and arguments else kind


def _alternatives(annotation: Any) -> Iterator[Any]:
    if isinstance(annotation, TypeAliasType):
        yield from _alternatives(annotation.__value__)
    elif (origin := get_origin(annotation)) in (Union, Annotated, Final):
        for argument in get_args(annotation)[: None if origin is Union else 1]:
            yield from _alternatives(argument)
    else:
        yield annotation


@lru_cache
def _fields(kind: type) -> dict[str, Any]:
    """Return the annotations of a class's instances, as far as they can be evaluated."""
    try:
        hints = get_type_hints(kind, format=Format.FORWARDREF)
    except Exception:
        return {}
    return {name: hint for name, hint in hints.items() if get_origin(hint) is not ClassVar}
