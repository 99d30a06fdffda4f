"""Traffic is counted as etcd 2.3.8 counts it."""

import statistics

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.server.traffic import NO_MINIMUM, RATE_MESSAGES, Latency, Rate, Traffic


def test_rate_needs_two_messages_at_different_times():
    rate = Rate()
    for _ in range(2):
        rate.add(10, 1.0)
        assert rate.per_second(1.0) == (0, 0)


def test_rate_after_a_second_of_silence_is_zero():
    rate = Rate()
    rate.add(10, 1.0)
    rate.add(10, 2.0)
    assert rate.per_second(3.0) == (1, 10)
    assert rate.per_second(3.01) == (0, 0)


def test_rate_forgets_messages_beyond_its_window():
    rate = Rate()
    rate.add(1, 0.0)
    for index in range(RATE_MESSAGES):
        rate.add(8, 1000 + index / 64)
    assert rate.per_second(1000 + RATE_MESSAGES / 64) == (64, 512)


@pytest.mark.slow
@given(st.lists(st.floats(0, 1e6), min_size=1, max_size=50))
@settings(deadline=None, max_examples=50)
def test_latency_equals_the_statistics_of_all_measurements(milliseconds):
    latency = Latency()
    for value in milliseconds:
        latency.add(value)
    assert latency.current == milliseconds[-1]
    assert (latency.minimum, latency.maximum) == (min(milliseconds), max(milliseconds))
    assert latency.average == pytest.approx(statistics.fmean(milliseconds), abs=1e-6)
    expected = statistics.pstdev(milliseconds)
    assert latency.standard_deviation == pytest.approx(expected, rel=1e-6, abs=1e-6)


def test_latency_is_measured_until_the_last_entry_is_acknowledged():
    traffic = Traffic()
    traffic.on_append_sent(0xB, 7, 10, 1.0)
    traffic.on_append_sent(0xB, 9, 10, 1.5)
    traffic.on_append_acknowledged(0xB, 6, 1.6)
    assert traffic.latencies[0xB].current == 0
    traffic.on_append_acknowledged(0xB, 7, 2.0)
    assert traffic.latencies[0xB].current == 1000
    traffic.on_append_acknowledged(0xB, 9, 3.0)
    assert traffic.latencies[0xB].maximum == 1000
    traffic.on_append_sent(0xB, 11, 10, 4.0)
    traffic.on_append_acknowledged(0xB, 11, 4.5)
    assert traffic.latencies[0xB].current == 500


def test_latency_of_empty_append_is_not_measured():
    traffic = Traffic()
    traffic.on_append_sent(0xB, 0, 10, 1.0)
    traffic.on_append_acknowledged(0xB, 5, 2.0)
    assert traffic.latencies[0xB].minimum == NO_MINIMUM


def test_latency_is_not_measured_across_leaderships():
    traffic = Traffic()
    traffic.on_append_sent(0xB, 7, 10, 1.0)
    traffic.on_leadership_changed()
    traffic.on_append_acknowledged(0xB, 8, 3600.0)
    assert traffic.latencies[0xB].maximum == 0


def test_acknowledgement_without_a_sent_append_is_ignored():
    traffic = Traffic()
    traffic.on_append_acknowledged(0xB, 8, 1.0)
    assert traffic.latencies == {}
