"""Warnings that clients can cause at any rate."""

import logging

import pytest

from pyetcd.base.system.throttled_log import INTERVAL_SECONDS, ThrottledLog


def test_each_line_counts_only_the_warnings_since_the_last(caplog: pytest.LogCaptureFixture):
    now = 0.0
    log = ThrottledLog(logging.getLogger(__name__), lambda: now)
    for count in (3, 2, 1, 1):
        for _ in range(count):
            log.warning("refused")
        now += INTERVAL_SECONDS
    assert caplog.messages == [
        "refused",
        "refused (2 similar messages suppressed)",
        "refused (1 similar messages suppressed)",
        "refused",
    ]
