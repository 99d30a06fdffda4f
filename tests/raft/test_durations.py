"""Histograms of durations."""

import math

from raft import BOUNDS, DiskDurations, Durations


def test_duration_is_counted_below_its_upper_bound() -> None:
    durations = Durations()
    for seconds in (0.0, BOUNDS[0], math.nextafter(BOUNDS[0], 1), BOUNDS[-1], 1000.0):
        durations.add(seconds)
    assert durations.counts[:3] == [2, 1, 0]
    assert durations.counts[-3:] == [0, 1, 1]
    assert sum(durations.counts) == 5
    assert durations.total_seconds == sum((0.0, 2 * BOUNDS[0], BOUNDS[-1], 1000.0))


def test_histogram_buckets_match_etcd() -> None:
    """Dashboards rely on them."""
    assert (BOUNDS[0], BOUNDS[1], BOUNDS[-1], len(BOUNDS)) == (0.001, 0.002, 8.192, 14)


def test_write_latency_ignores_two_outliers_and_follows_three_writes() -> None:
    durations, seen = DiskDurations(), []
    for seconds in [9.0, 9.0, 1.0, 1.0, 1.0, 7.0, 7.0, 7.0, 1.0, 1.0, 1.0]:
        durations.add_write(seconds)
        seen.append(durations.write_seconds)
    assert seen == [0.0, 0.0, 1.0, 1.0, 1.0, 1.0, 1.0, 7.0, 7.0, 7.0, 1.0]
    assert sum(durations.writes.counts) == len(seen)
