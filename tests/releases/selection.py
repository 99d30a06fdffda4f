"""Chooses the releases whose recorded clusters CI starts."""

import pytest

from scripts.harness.releases import RELEASES

# The first release differs most from this one, and users upgrade from the last.
_IN_CI = {*list(RELEASES)[:1], *list(RELEASES)[-1:]}


def case(release: str, value: str) -> object:
    """Return a parameter for a test of `release`, which is an extended test unless CI needs it."""
    return pytest.param(value, marks=[] if release in _IN_CI else [pytest.mark.extended])
