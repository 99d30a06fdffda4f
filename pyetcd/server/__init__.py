"""The API-independent core of a member, built on the `raft` package.

A write passes through these modules:

    server.py       `MemberServer.propose` receives a command from an API handler
    proposals.py    assigns the command an ID, proposes it to Raft, and tracks the waiting request
    held_writes.py  delays the proposal until `budget.py` admits the write
    apply.py        applies the committed entry to the replicated state, and returns the result

Each API version keeps its keys and users in an `ApiState` (see `apply.py` and `pyetcd/v2`). The
modules here are shared by all versions:

    core         server, apply, interfaces, consistency_check
    commands     commands, declarations, used_feature
    requests     proposals, waiters, request_ids, timeouts, permission_changes
    memory       budget, held_writes, initial_size, memory_guard, memory_plan, readers, sizes
    membership   membership, reconfiguration, replacement, removal, refusals
    startup      readiness, first_election
    leadership   leader_priority, leader_changes
    expiry       expiry, expiration_queue
    snapshots    snapshots, chunks, tables
    branches     ancestry, revision_floor
    statistics   traffic, slow_requests

Start reading at `server.py`.
"""
