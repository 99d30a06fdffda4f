"""Files have the same checksums with and without zlib-ng."""

import zlib
from random import Random

import pytest
from zlib_ng import zlib_ng

from raft.storage.checksum import crc32

DATA = memoryview(Random(0).randbytes(1 << 20))


def test_zlib_ng_is_used_if_it_is_installed() -> None:
    assert crc32 is zlib_ng.crc32


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("start", [0, 1, 2**31, 2**32 - 1])
def test_checksum_equals_that_of_zlib_for_any_length_and_alignment(start: int) -> None:
    for length in (*range(600), 5120, 5121, len(DATA)):
        for offset in range(65):
            piece = DATA[offset : offset + length]
            assert crc32(piece, start) == zlib.crc32(piece, start), (offset, length)
