"""Backups and repairs of data directories, for `pyetcdctl snapshot`, `backup` and `doctor`.

`backup.py` saves, copies and restores the state of a cluster. `status.py` summarizes a saved state.
`doctor.py` examines a data directory and repairs its log. They work with the files of a member,
through the inspection functions of `raft`, and print nothing. `etcd/` reads the files of etcd.
`archive/` has scheduled and continuous backups, and `newest.py` restores them for empty members.
"""
