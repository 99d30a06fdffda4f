"""The API-independent core of a member, built on the `raft` package.

A write passes through these modules:

    server.py       `MemberServer.propose` receives a command from an API handler
    proposals.py    assigns it an ID, proposes it to Raft, and tracks the waiting request
    held_writes.py  delays it first if `budget.py` cannot admit it yet
    apply.py        applies the committed entry to the replicated state, and returns the result

Each API version keeps its keys and users in an `ApiState` (see `apply.py` and `pyetcd/v2`). All
versions share the membership (`membership.py`, `reconfiguration.py`), the command encoding
(`commands.py`), cluster time (`expiry.py`), snapshots and the consistency check.

Start reading at `server.py`.
"""
