from pathlib import Path

import pytest

pytest.register_assert_rewrite("tests.pyetcd.deployment.apply.lab")

from tests.pyetcd.deployment.apply.lab import Lab  # noqa: E402


@pytest.fixture
def lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Lab:
    """An empty directory and a world of empty machines."""
    monkeypatch.chdir(tmp_path)
    return Lab(monkeypatch)
