"""The server of one member, without any knowledge of what clients store.

A request takes this way:

    server.py       `MemberServer.propose` receives a command from a handler of the API
    proposals.py    gives it an id, proposes it to raft, and remembers who waits for the result
    held_writes.py  delays it first if `budget.py` has no room for it yet
    apply.py        applies the committed entry to the replicated state, and returns the result

The keys and users of each version of the API are an `ApiState` (see `apply.py` and `pyetcd/v2`).
All versions share the members (`membership.py`, `reconfiguration.py`), the encoding of commands
(`commands.py`), cluster time (`expiry.py`), snapshots and the consistency check. `raft` replicates
the log.

Begin with `server.py`.
"""
