"""The client's requests, without a server."""

from typing import Any

import pytest

from pyetcd.client import Compare, Put


@pytest.mark.parametrize(
    ("condition", "error"),
    [
        (("k", "val", "==", "3"), "unknown target 'val'; use value, version, "),
        (("k", "value", "=", "3"), "unknown operator '='; use ==, !=, < or >"),
        (("k", "value", "==", 1234), "compare the value with str or bytes, not 1234"),
        (("k", "version", "==", "1"), "compare the version with an int, not '1'"),
    ],
)
def test_invalid_condition_error_shows_the_correct_form(condition: Any, error: str) -> None:
    with pytest.raises((ValueError, TypeError), match=error):
        Compare(*condition)


def test_wrong_value_type_error_suggests_the_right_type() -> None:
    with pytest.raises(TypeError, match="expected str or bytes, not 8080"):
        Put("port", 8080).to_json()  # type: ignore[arg-type]
