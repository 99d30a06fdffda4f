"""A member's latest marker never claims a stop after which it has run."""

import errno
from contextlib import nullcontext
from itertools import product
from pathlib import Path
from unittest.mock import DEFAULT, Mock

import pytest

from pyetcd.backup.archive.markers import Marker, Stop, list_markers, read_directory, save_marker
from tests.pyetcd.backup.archive.sample_backups import backup
from tests.pyetcd.backup.archive.simulated import Storage

STOP = Stop(1, 2, 3, 4)
OTHERS = [Marker(1, 1, 9, STOP), Marker(5, 9, 2, STOP)]


@pytest.mark.sampled
@pytest.mark.parametrize("error", [0, errno.ENOSPC, errno.EDQUOT, errno.EIO])
def test_marker_is_the_latest_and_replaces_only_those_of_its_member(error: int) -> None:
    running, stopped = Marker(2, 1, 2, None), Marker(3, 1, 2, STOP)
    for time, stop, directory, deletes in product(
        (0, 9), (None, STOP), (None, Path("data")), (False, True)
    ):
        storage, marker = Storage(), Marker(time, 1, 2, stop)
        assert save_marker(storage, marker, directory) is False
        assert not storage.content
        existing = backup(1).name, *OTHERS, running, stopped
        storage.content = {each.file: b"" for each in existing}
        if error:
            storage.upload = Mock(
                wraps=storage.upload, side_effect=[OSError(error, "bad"), DEFAULT]
            )
        if not deletes:
            storage.delete = Mock(side_effect=PermissionError)
        with pytest.raises(OSError, match="bad") if error == errno.EIO else nullcontext():
            assert save_marker(storage, marker, directory)
        latest = running if error == errno.EIO else marker._replace(time=max(time, 6))
        assert {*list_markers(storage)} == {
            *OTHERS,
            latest,
            *(() if deletes else (running, stopped)),
        }
        expected = directory.absolute() if directory and not error else None
        assert read_directory(storage, latest) == expected


def test_damaged_marker_names_no_directory() -> None:
    storage = Storage()
    storage.content = {OTHERS[0].file: b"/data\0\0"}
    assert read_directory(storage, OTHERS[0]) is None
