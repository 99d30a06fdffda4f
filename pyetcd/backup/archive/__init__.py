"""Scheduled and continuous backups in `--backup-dir`, and point-in-time restores from them.

A location holds full backups, which etcd can restore too, and the log entries after each one:

    20261224T070000Z-cdf818194e3a8c32-infra0.db          time in UTC, cluster ID, member
    changes/20261224T070000Z-cdf818194e3a8c32-infra0/    one file every few seconds
    markers/                                             the last start or stop of each member

Files are immutable and appear atomically, so members and clusters can share a location without
locks. Files are ordered by their position in the log, because wall clocks can be wrong.

    location.py      the storage interface, implemented by `directory.py` and `s3.py`
    s3_retries.py    which S3 failures are retried, and for how long
    full_backup.py   what a full backup holds in addition to etcd's data
    changes.py       the format of a change file
    catalog.py       the full backups in a location, grouped by history
    plan.py          decides which files a restore uses, how far they reach, and what is missing
    pool.py          collects one branch's files from all folders and locations, by log
    traces.py        gathers the facts that tell two logs apart
    branches.py      where each history began and ended
    retention.py     which backups to keep
    space.py         keeps the backups within the space that their directory can spare
    reserve.py       how much of that space the member's log and snapshots need
    eviction.py      which backups to delete early when space is short
    shortage.py      reports that space is low, or that the restorable period was shortened
    schedule.py      saves a running member's full backups
    shipper.py       ships a running member's changes from the buffer in `recent_entries.py`
    markers.py       records whether each member is running, or where its log ended
    worker.py        runs blocking calls for `schedule.py` and `shipper.py`
    replay.py        runs a plan: restores a full backup and applies the changes after it
    choice/          chooses among branches, and deletes replaced branches
    wrong_path.py    tells an empty location from a wrong path
    latecomer.py     recognizes a member that is restored after the rest of its cluster
    survivor.py      compares the backups with a member that forces a new cluster
    verification.py  checks the change files and finds the restorable time ranges
    overview.py      describes the branches and their restorable time ranges

A restore applies committed log entries with the members' own state machine. The result is exact for
both APIs, whereas shipping watch events would miss users and leases. The drawback is that a full
backup must hold the whole replicated state, in additional database buckets that etcd ignores.
"""
