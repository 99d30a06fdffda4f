"""The binary structures of a page, which the package docstring describes."""

from struct import Struct
from typing import Final, TypeAlias

# A key and its value
Row: TypeAlias = tuple[bytes, bytes]

MAGIC: Final = 0xED0CDAED
VERSION: Final = 2

# Kinds of pages
BRANCH: Final = 1
LEAF: Final = 2
META: Final = 4

PAGE: Final = Struct("<QHHI")
BRANCH_ITEM: Final = Struct("<IIQ")
LEAF_ITEM: Final = Struct("<IIII")
BUCKET: Final = Struct("<QQ")
META_FIELDS: Final = Struct("<IIIIQQQQQ")
CHECKSUM: Final = Struct("<Q")

# The flag that marks a row as a bucket
IS_BUCKET: Final = 1
# Stored in place of the free list's page number if the database has no free list
NO_FREE_LIST: Final = 2**64 - 1


def fnv_1a(data: bytes) -> int:
    """Return the FNV-1a hash, which meta pages use as their checksum."""
    checksum = 0xCBF29CE484222325
    for byte in data:
        checksum = (checksum ^ byte) * 0x100000001B3 % 2**64
    return checksum
