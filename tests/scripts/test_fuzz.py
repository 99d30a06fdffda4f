"""The parsers accept or refuse the examples from which `tests/support/fuzz.py` starts."""

import pytest

from tests.support.parsers import TARGETS


@pytest.mark.parametrize("name", TARGETS)
def test_parser_survives_examples_and_their_prefixes(name: str) -> None:
    target = TARGETS[name]
    for example in target.examples:
        for end in range(0, len(example) + 1, max(1, len(example) // 50)):
            target.run(example[:end])
        target.run(example)
