"""Sizes and durations as people type them."""

import re
from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.base.parsers.units import MILLISECOND, SECOND, YEAR, nanoseconds, parse_size, parse_time

seeded = settings(derandomize=True, deadline=None, max_examples=100, database=None)


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("64MiB", 64 << 20),
        ("64Mi", 64 << 20),
        ("2GB", 2_000_000_000),
        ("2 gb", 2_000_000_000),
        ("1.5\N{NO-BREAK SPACE}GiB", 3 << 29),
        ("8.2MB", 8_200_000),
        ("010kB", 10_000),
        (".1B", 1),
    ],
)
def test_size_is_parsed(text: str, size: int) -> None:
    assert parse_size(text) == size


@pytest.mark.parametrize("text", ["2G", "2g", "2 Gb"])
def test_ambiguous_size_shows_both_meanings(text: str) -> None:
    with pytest.raises(ValueError, match=re.escape("2GiB (2147483648 bytes) or 2GB (2000000000")):
        parse_size(text)


@pytest.mark.parametrize("text", ["", "GB", ".GB", "1,5GB", "-1GB", "1GB2MB", "5s", "9" * 99 + "B"])
def test_invalid_size_shows_examples(text: str) -> None:
    with pytest.raises(ValueError, match="such as 64MiB"):
        parse_size(text)


@pytest.mark.parametrize(
    ("text", "unit", "count"),
    [
        ("100ms", MILLISECOND, 100),
        ("1.001s", MILLISECOND, 1001),
        ("1h 30 min", SECOND, 5400),
        ("7D", SECOND, 604_800),
        ("8760h", YEAR, 1),
    ],
)
def test_duration_is_parsed(text: str, unit: int, count: int) -> None:
    assert parse_time(text, unit) == count


@pytest.mark.parametrize("text", ["", "500ms", "1m30", "-5s", "1,5s", "5MB", "1M", "1 month"])
def test_invalid_duration_shows_examples(text: str) -> None:
    with pytest.raises(ValueError, match="whole seconds, such as 60"):
        parse_time(text, SECOND)


@pytest.mark.slow
@seeded
@given(st.integers(0, 10**15))
def test_fractions_are_exact(number: int) -> None:
    text = f"{number // 10**9}.{number % 10**9:09}"
    assert parse_size(f"{text}GB") == nanoseconds(f"{text}s") == number


@pytest.mark.slow
@seeded
@given(st.lists(st.sampled_from([*"019.,- _\nmMsbBiKGµ²٣\N{KELVIN SIGN}", "9" * 30])).map("".join))
def test_any_input_parses_or_raises_value_error(text: str) -> None:
    assert (nanoseconds(text) or 0) >= 0
    with suppress(ValueError):
        assert parse_size(text) >= 0
