"""Reads data written by etcd 2 and 3, for migrating to pyetcd.

    files.py    `read_snapshot_file` and `read_data_dir`; start here
    log.py      a member's write-ahead log
    alarms.py   the logged writes that an alarm rejected
    v2.py       etcd 2's keys and users

The etcd 3 database format is described in `pyetcd/v3/machine/database.py`.
"""
