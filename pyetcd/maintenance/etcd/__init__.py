"""Reads the data of etcd 2 and 3, so that pyetcd can replace it.

    files.py    `read_snapshot_file` and `read_data_dir`; begin here
    log.py      the log of a member
    v2.py       the keys and users of etcd 2

`pyetcd/v3/machine/database.py` explains the database of etcd 3.
"""

from pyetcd.maintenance.etcd.files import (
    Data,
    ignore,
    is_snapshot_file,
    open_snapshot_file,
    read_data_dir,
    read_snapshot_file,
)

__all__ = [
    "Data",
    "ignore",
    "is_snapshot_file",
    "open_snapshot_file",
    "read_data_dir",
    "read_snapshot_file",
]
