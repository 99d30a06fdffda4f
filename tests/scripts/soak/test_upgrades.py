"""The fault tests begin with members of the last release."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from scripts.soak import upgrades


def test_members_start_with_the_sources_of_the_last_release(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    releases = {"1.0": "first", "1.1": "last"}
    monkeypatch.setattr(upgrades, "RELEASES", releases)
    monkeypatch.setattr(upgrades, "extract", lambda commit: tmp_path / commit)
    process = SimpleNamespace(environment={})
    cluster: Any = SimpleNamespace(members=[SimpleNamespace(process=process)])
    upgrades.use_last_release(cluster)
    assert process.environment["PYTHONPATH"].startswith(f"{tmp_path / 'last'}:")
