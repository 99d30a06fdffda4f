"""The log writes zeros ahead of small records, so that few writes touch a fresh disk block."""

from itertools import pairwise

import pytest

from raft.codec import Batch
from raft.storage.wal import Wal
from raft.types import HardState
from tests.raft.storage.crash_files import UnflushedFiles
from tests.raft.storage.sample_logs import SEGMENT, entries, load


class WriteRecorder(UnflushedFiles):
    def __init__(self):
        self.writes = []

    def write_durably(self, descriptor, data, offset):
        self.writes.append((offset, data))
        super().write_durably(descriptor, data, offset)

    @property
    def paddings(self):
        return [len(data) - len(data.rstrip(b"\0")) for _, data in self.writes]


def append(wal, new_entries):
    for entry in new_entries:
        wal.write(Batch(None, [entry], HardState(1, 1, 0)))
    wal.close()


@pytest.mark.parametrize(("size", "period"), [(300, 17), (5_000, 14), (16_000, 5)])
def test_one_padding_covers_the_next_several_records(tmp_path, size, period):
    files = WriteRecorder()
    append(Wal.create(files, tmp_path, b"me", 1 << 20), entries(1, 40, size))
    padded = [number for number, padding in enumerate(files.paddings) if padding]
    assert padded == [*range(0, 40, period)]
    for before, after in pairwise(padded):
        offset, data = files.writes[before]
        assert offset + len(data) >= files.writes[after][0]


def test_large_records_are_not_padded(tmp_path):
    files = WriteRecorder()
    append(Wal.create(files, tmp_path, b"me", 1 << 20), entries(1, 3, 17_000))
    assert files.paddings == [0, 0, 0]


def test_each_segment_is_padded_only_to_its_end(tmp_path):
    files = WriteRecorder()
    append(Wal.create(files, tmp_path, b"me", SEGMENT), entries(1, 6, 3_000))
    assert [padding > 0 for padding in files.paddings] == [True, False] * 3
    assert [path.stat().st_size for path in tmp_path.glob("*.wal")] == [SEGMENT] * 3
    assert load(tmp_path).entries == entries(1, 6, 3_000)


def test_reopened_log_continues_inside_the_padding(tmp_path, caplog):
    files = WriteRecorder()
    append(Wal.create(files, tmp_path, b"me", SEGMENT), entries(1, 2))
    append(Wal.open(files, tmp_path, 0, SEGMENT)[0], entries(3, 2))
    assert [padding > 0 for padding in files.paddings] == [True, False] * 2
    assert load(tmp_path).entries == entries(1, 4)
    assert caplog.messages == []
