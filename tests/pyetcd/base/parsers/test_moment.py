"""Moments as people write them."""

import time
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pyetcd.base.parsers.moment import parse_moment, seconds_ago, show_moment, show_with_offset

# 2025-12-24 08:18:40 in Berlin
NOW = 1_766_560_720
# 2025-10-26 02:10 in Berlin, for the second time that night
REPEATED = 1_761_441_000


@pytest.fixture(autouse=True)
def _in_berlin(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("TZ", "Europe/Berlin")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("7:17", "2025-12-24 07:17:00"),
        ("08:18:40", "2025-12-24 08:18:40"),
        ("09:00", "2025-12-23 09:00:00"),
        ("2025-12-24 7:17", "2025-12-24 07:17:00"),
        ("2025-12-24", "2025-12-24 00:00:00"),
        ("2025-07-01T07:17:00Z", "2025-07-01 09:17:00"),
        ("20251224T071700Z", "2025-12-24 08:17:00"),
        ("10m", "2025-12-24 08:08:40"),
        ("1h30m ago", "2025-12-24 06:48:40"),
        ("4 seconds ago", "2025-12-24 08:18:36"),
        ("2 days 1 hour 5 min ago", "2025-12-22 07:13:40"),
        ("yesterday 7:17", "2025-12-23 07:17:00"),
        ("@1766560620", "2025-12-24 08:17:00"),
    ],
)
def test_time_is_parsed_in_the_local_zone(text: str, shown: str) -> None:
    moment = parse_moment(text, NOW)
    assert show_moment(moment) == shown
    assert parse_moment(shown, NOW) == moment


@pytest.mark.parametrize(
    "text",
    [
        "",
        "monday",
        "25:00",
        "nan",
        "@nan",
        "@0",
        "99999999h",
        "2025-13-01",
        "1,5 days",
        "1M",
        "1 month ago",
        "1.5.5d",
        "1h30",
        "ago",
    ],
)
def test_invalid_time_is_rejected_with_examples(text: str) -> None:
    with pytest.raises(ValueError, match=r"invalid time .*07:17"):
        parse_moment(text, NOW)


def test_future_time_is_rejected() -> None:
    with pytest.raises(ValueError, match="in the future"):
        parse_moment("2026-01-01", NOW)


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("1.5 days ago", 36 * 3600),
        ("0.5d", 12 * 3600),
        (".5w", 84 * 3600),
        ("2.5 weeks ago", 420 * 3600),
        ("1.05 hours", 3780),
        ("1d12h", 36 * 3600),
        ("500ms", 0.5),
        ("1m500ms", 60.5),
        ("-10m", 600),
        ("10 Minutes Ago", 600),
        ("1234567890d", 1234567890 * 86400),
    ],
)
def test_duration_has_fractions_and_several_units(text: str, seconds: float) -> None:
    assert seconds_ago(text) == pytest.approx(seconds)


@pytest.mark.slow
@given(st.text("0123456789.,:-+@T dhmswago", max_size=24))
def test_any_input_parses_to_a_past_time_or_is_rejected(text: str) -> None:
    try:
        moment = parse_moment(text, NOW)
    except ValueError:
        return
    assert 0 < moment <= NOW


def test_time_of_day_in_the_repeated_hour_is_its_most_recent_occurrence() -> None:
    assert parse_moment("02:05", REPEATED) == REPEATED - 5 * 60
    assert parse_moment("02:15", REPEATED) == REPEATED - 55 * 60


@pytest.mark.parametrize("text", ["2025-10-26 02:10", "yesterday 2:10"])
def test_date_in_the_repeated_hour_needs_an_offset(text: str) -> None:
    choices = r'use "2025-10-26 02:10:00\+02:00" or "2025-10-26 02:10:00\+01:00"'
    with pytest.raises(ValueError, match=choices):
        parse_moment(text, REPEATED + 86400)


def test_time_in_the_skipped_hour_is_refused() -> None:
    with pytest.raises(ValueError, match="does not exist in this time zone"):
        parse_moment("2025-03-30 02:30", NOW)


def test_printed_times_round_trip_around_the_repeated_hour() -> None:
    for moment in range(REPEATED - 3 * 3600, REPEATED + 3 * 3600, 300):
        assert parse_moment(show_moment(moment), NOW) == moment
    assert show_with_offset(NOW) == "2025-12-24 08:18:40+01:00"
