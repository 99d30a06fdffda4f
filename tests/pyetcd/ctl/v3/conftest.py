import pytest


@pytest.fixture(autouse=True)
def v3(default_api: None) -> None:
    """Select the commands of etcdctl 3 for all tests."""
