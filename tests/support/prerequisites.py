"""A pytest plugin that fails skipped tests in CI, which must have all their prerequisites."""

import os
from collections.abc import Generator

import pytest

# The only reasons for which a test may be skipped in CI
EXPECTED = (
    # These tests run in another step, on another build.
    "the simulation replaces parts of compiled classes",
    # These programs take too long to install.
    "PyTorch is not installed",
    "needs pwsh",
)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    return _fail_if_skipped((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    return _fail_if_skipped((yield))


def _fail_if_skipped(report):
    if os.environ.get("CI") and report.skipped and not hasattr(report, "wasxfail"):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if reason not in EXPECTED:
            report.outcome = "failed"
            report.longrepr = f"{reason}; tests may not be skipped while the variable CI is set"
    return report
