"""Reads and writes bbolt databases, the files in which etcd 3 stores its keys.

A database contains named buckets, each of which holds rows of keys and values in key order. The
file is a sequence of pages. Numbers are little-endian:

    page      id (8)  kind (2)  items (2)  overflow pages (4), then the items
    meta      magic (4)  version (4)  page size (4)  flags (4)  root page (8)  sequence (8)
              free list (8)  number of pages (8)  transaction (8)  FNV-1a checksum (8)
    branch    for each child: offset of its first key (4)  key size (4)  page (8); then the keys
    leaf      for each row: flags (4)  offset of its key (4)  key size (4)  value size (4); then the
              keys and values

Each offset is relative to the item that contains it. Pages 0 and 1 are meta pages, and the one with
the higher transaction ID is current. The current meta page points to the root bucket, which has one
row per named bucket. Each row's value is the named bucket's root page (8) and sequence (8). If that
root page is 0, a small leaf page follows inline.

Nothing here does I/O.
"""

from pyetcd.base.bbolt.page import Row
from pyetcd.base.bbolt.reader import CorruptDatabase, Database, is_database
from pyetcd.base.bbolt.writer import DatabaseWriter

__all__ = ["Database", "is_database", "CorruptDatabase", "DatabaseWriter", "Row"]
