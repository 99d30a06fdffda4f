"""Backs up and repairs data directories. Used by `pyetcdctl snapshot`, `backup` and `doctor`.

`backup.py` saves, copies and restores a cluster's state, and `status.py` summarizes a saved state.
`comparison.py` checks each new data directory against its source, and `forecast.py` says at which
revision it will start.
`doctor.py` examines a data directory and repairs its log. These modules access a member's files
through `raft`'s inspection functions, and print nothing; `live.py` copes with a running member.
`etcd/` reads etcd's files, and `takeover.py` converts them in place.
`archive/` implements scheduled and continuous backups, which
`newest.py` restores when a member has no data. `logs.py` decides which files form one log, and
`branch_choice.py` which branch is current, for such members and for all restores.
`source_kinds.py` recognizes what a path holds, and `fetching.py` reads the sources that
`pyetcd apply` serves.
"""
