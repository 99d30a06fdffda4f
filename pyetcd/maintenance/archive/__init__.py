"""Scheduled and continuous backups in `--backup-dir`, and point-in-time restores from them.

A location holds full backups, which etcd can restore too, and the log entries after each one:

    20261224T070000Z-cdf818194e3a8c32-infra0.db          time in UTC, cluster ID, member
    changes/20261224T070000Z-cdf818194e3a8c32-infra0/    one file every few seconds

Files are immutable and appear atomically, so members and clusters can share a location without
locks. They are ordered by their position in the log, because wall clocks can be wrong.

    location.py      the storage interface, implemented by `directory.py` and `s3.py`
    full_backup.py   what a full backup holds in addition to etcd's data
    changes.py       the format of a change file
    catalog.py       the full backups in a location, grouped by history
    branches.py      which history has replaced which
    retention.py     which backups to keep
    schedule.py      saves full backups in a member
    shipper.py       ships changes in a member, from the buffer in `recent_entries.py`
    worker.py        runs their blocking calls
    choice.py        chooses the full backup for a restore
    replay.py        restores it, and applies the changes after it
    latecomer.py     recognizes a member that is restored after the rest of its cluster
    ambiguity.py     warns in a member if a restore would not choose its backups
    verification.py  checks the change files, and finds the restorable periods
    overview.py      describes the branches and their periods
"""
