"""Decodes large forms in steps, because a few megabytes could block the event loop for 100 ms."""

from collections.abc import Generator, Iterator
from typing import Final

from pyetcd.base.scheduler import Work
from pyetcd.base.step_size import StepSize
from pyetcd.http.form import (
    BadEscape,
    Fields,
    FormError,
    add_field,
    add_fields,
    has_form,
    split_fields,
    unquote_field,
)
from pyetcd.http.pipeline import Handler
from pyetcd.http.request import Request

# The body size above which a form is decoded in steps
_LONG_BYTES: Final[StepSize] = 1 << 20
# How many bytes to decode per step: a few milliseconds of work
_STEP_BYTES: Final[StepSize] = 512 << 10


def is_long(request: Request) -> bool:
    """Return whether a handler should schedule `decode_first` before it calls `read_form`."""
    return len(request.body) > _LONG_BYTES and request.form is None


def decode_first(request: Request, handler: Handler) -> Work:
    """Decode the form in steps, and then call the handler.

    The result is cached on the request, so the handler's call to `read_form` returns immediately.
    """
    yield from _decode(request)
    handler(request)


def _decode(request: Request) -> Iterator[None]:
    fields: Fields = {}
    size = 0
    try:
        is_form = has_form(request)
        # Yield first, because the caller has just spent milliseconds copying the large body.
        yield
        pairs = split_fields(request.body) if is_form else []
        for pair in filter(None, pairs):
            if len(pair) > _STEP_BYTES:
                yield
            name, _, value = pair.partition(b"=")
            if len(pair) > _STEP_BYTES:
                yield
            add_field(fields, (yield from _unquote(name)), (yield from _unquote(value)))
            size += len(pair)
            if size > _STEP_BYTES:
                size = 0
                yield
        add_fields(fields, request.query)
        yield  # give the handler a step of its own
        request.form = fields
    except FormError as error:
        request.form = error


def _unquote(text: bytes) -> Generator[None, None, bytes]:
    parts = []
    start = 0
    while len(text) - start > _STEP_BYTES:
        # Never split a three-byte escape across two parts.
        end = start + max(_STEP_BYTES, 3)
        cut = text.find(b"%", end - 2, end)
        end = end if cut == -1 else cut
        try:
            parts.append(unquote_field(text[start:end]))
        except BadEscape:
            unquote_field(text[start : end + 2])  # re-raise with the complete escape
        start = end
        yield
    parts.append(unquote_field(text[start:]))
    return b"".join(parts)
