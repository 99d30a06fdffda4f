from collections.abc import Iterator

import pytest

from tests.pyetcd.backup.archive.machines import without_threads


@pytest.fixture
def virtual_backups() -> Iterator[None]:
    with without_threads():
        yield
