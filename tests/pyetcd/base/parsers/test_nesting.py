"""Keys that people have edited by hand still give a predictable result."""

import pytest

from pyetcd.base.parsers.nesting import NameConflict, nest


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ({}, {}),
        ({"a/1": "y", "a/0": "x"}, {"a": ["x", "y"]}),
        ({f"a/{n}": str(n) for n in range(12)}, {"a": [*map(str, range(12))]}),
        ({"a/0": "x", "a/2": "z"}, {"a": {"0": "x", "2": "z"}}),
        ({"a/0": "x", "a/01": "y"}, {"a": {"0": "x", "01": "y"}}),
        ({"a/0": "x", "a/new": "y"}, {"a": {"0": "x", "new": "y"}}),
        ({"0": "x"}, {"0": "x"}),
        ({"a": "[]", "b": "{}", "c/0": "null"}, {"a": [], "b": {}, "c": [None]}),
        ({"a": "[1]", "b": "", "c": "7"}, {"a": "[1]", "b": "", "c": "7"}),
    ],
)
def test_folders_become_dictionaries_and_complete_lists(values, expected):
    assert nest(values) == expected


@pytest.mark.parametrize("value", ["x", "[]", "{}"])
def test_name_cannot_be_both_a_key_and_a_folder(value):
    with pytest.raises(NameConflict, match="'db/hosts' is both"):
        nest({"db/hosts/0/name": "a", "db/hosts.old": "b", "db/hosts": value})
