"""`raft.Server` is imported on first use, which may be in the middle of a user's test."""

import subprocess
import sys

import pytest

PROGRAM = """
import time
from unittest import mock
import raft

assert set(raft.__all__) <= set(dir(raft))
with mock.patch("time.monotonic_ns", return_value=-1):
    from raft import *
from raft.server.environment import Environment
assert Environment().clock() > 0
"""


@pytest.mark.slow
@pytest.mark.every_build
def test_lazy_import_finds_all_names_and_does_not_capture_a_patched_clock() -> None:
    subprocess.run([sys.executable, "-c", PROGRAM], check=True)
