import os
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from tests.pyetcd.client.v2.fake_member import FakeMember


@pytest.fixture(autouse=True)
def api(monkeypatch: pytest.MonkeyPatch) -> None:
    """Select the commands of etcdctl 2, without other settings of the environment."""
    for name in os.environ:
        if name.startswith("ETCDCTL_"):
            monkeypatch.delenv(name)
    monkeypatch.setenv("ETCDCTL_API", "2")


@pytest.fixture
def default_api(api: None, monkeypatch: pytest.MonkeyPatch) -> None:
    """Select the commands of etcdctl 3."""
    monkeypatch.delenv("ETCDCTL_API")


@pytest.fixture
def patient_completion(monkeypatch: pytest.MonkeyPatch) -> None:
    """Raise the one-second timeout of completion, which is too short for a busy machine."""
    monkeypatch.setattr("pyetcd.ctl.argument_completion._SECONDS", 30.0)


@pytest_asyncio.fixture
async def server() -> AsyncIterator[FakeMember]:
    async with FakeMember() as running:
        yield running
