"""Backups and repairs of data directories, for `pyetcdctl snapshot`, `backup` and `doctor`.

`backup.py` saves, copies and restores a cluster's state, and `status.py` summarizes a saved state.
`doctor.py` examines a data directory and repairs its log. They access a member's files through the
inspection functions of `raft`, and print nothing. `etcd/` reads etcd's files. `archive/` implements
scheduled and continuous backups, and `newest.py` restores them for empty members.
"""
