"""Builds every shape of a small request."""

from collections.abc import Iterator
from itertools import product
from typing import Any

from pyetcd.protocol.messages import rpc

_FIELDS = {
    rpc.RangeRequest: "request_range",
    rpc.PutRequest: "request_put",
    rpc.DeleteRangeRequest: "request_delete_range",
    rpc.TxnRequest: "request_txn",
}
assert {*_FIELDS.values()} == {*rpc.RequestOp().fields()}, "the protocol has a new operation"


def operation(request: Any) -> rpc.RequestOp:
    return rpc.RequestOp(**{_FIELDS[type(request)]: request})


def request_in(wrapped: rpc.RequestOp) -> Any:
    return next(filter(None, (getattr(wrapped, field) for field in _FIELDS.values())))


def every(kind: type, **choices: Any) -> Iterator[Any]:
    """Yield a message for each combination of these values, and of its other boolean fields."""
    empty = kind()
    flags = {name: (False, True) for name in empty.fields() if getattr(empty, name) is False}
    choices = flags | choices
    for values in product(*choices.values()):
        yield kind(**dict(zip(choices, values, strict=True)))


def placements(request: Any, filler: Any, depth: int = 2) -> Iterator[rpc.TxnRequest]:
    """Yield transactions with `request` in either branch, alone, first or last, at each depth."""
    own, other = operation(request), operation(filler)
    for branch, rest in (([own], []), ([own, other], [other]), ([other, own], [other])):
        for txn in (rpc.TxnRequest([], branch, rest), rpc.TxnRequest([], rest, branch)):
            yield txn
            if depth > 1:
                yield from placements(txn, filler, depth - 1)
