"""A program's annotations may use names that only its type checker imports."""

from typing import TYPE_CHECKING

import pytest

from raft import InvalidRequest
from raft.server.application import Runner
from raft.testing import Cluster, virtual_time
from tests.raft.server.applications import Counter

if TYPE_CHECKING:
    from pathlib import Path

    from raft import Context


def test_optional_context_is_recognized_by_its_annotation():
    class Mistaken(Counter):
        def apply(self, command: bytes, place: Context | None = None):
            return place

    with pytest.raises(InvalidRequest, match="its parameter place has a default value"):
        Runner(Mistaken())


@virtual_time
async def test_factory_receives_its_directory():
    directories = []

    def make(directory: Path):
        directories.append(directory)
        return Counter()

    async with Cluster(make, 1):
        assert directories[0].is_dir()
