"""Programs that check types or write documentation read the annotations of `raft`."""

import inspect
from typing import get_type_hints

import pytest

import raft


@pytest.mark.parametrize("name", raft.__all__)
def test_annotations_resolve_in_their_module(name: str) -> None:
    exported = getattr(raft, name)
    members = vars(exported).values() if inspect.isclass(exported) else [exported]
    for function in filter(inspect.isfunction, members):
        get_type_hints(function)
