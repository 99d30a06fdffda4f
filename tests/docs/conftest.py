"""The reader who runs the examples of the manual."""

import shutil
from pathlib import Path

import pytest

from scripts.harness.page import Network, Reader
from scripts.harness.processes import OTHER_SERVER

TOOLS = ("bash", "curl", "ip", "nsenter", "openssl", "unshare")


@pytest.fixture
def reader(tmp_path: Path):
    """A reader with an empty directory and an own network."""
    if OTHER_SERVER or not all(map(shutil.which, TOOLS)):
        pytest.skip(f"needs pyetcd and {', '.join(TOOLS)}")
    try:
        network = Network()
    except PermissionError as error:
        pytest.skip(f"may not make a network: {error}")
    reader = Reader(network, tmp_path)
    yield reader
    reader.close()
    network.close()
