"""Persists a server's log, votes and snapshots.

- `disk` is what the rest of `raft` uses to open a data directory. Start reading there.
- `wal` writes the log. Each write is durable before it is acknowledged.
- `segment` defines the format of a log file, and distinguishes torn writes from corruption.
- `snapshots` writes, reads and receives snapshot files.
- `sample_file` keeps what a server knows of its log beyond the newest snapshot.
- `recovery` combines a log and a snapshot, using pure functions.
- `inspection` checks for corruption without changing anything, and can truncate a corrupt log.
- `estimate` tells how much a restart will read.
- `filesystem` abstracts the file operations, which the simulator replaces. `memory` implements them
  without a disk, and `windows` has the calls that differ on Windows.

format.md describes the files. The package depends on `raft.codec` and `raft.types`.
"""
