"""The API-independent core of a member, built on the `raft` package.

A write passes through these modules:

    server.py                `MemberServer.propose` receives a command from an API handler
    requests/proposals.py    assigns it an ID, proposes it to Raft, and tracks the waiting request
    requests/held_writes.py  delays the proposal until `memory/budget.py` admits the write
    apply.py                 applies the committed entry to the state, and returns the result

Each API version keeps its keys and users in an `ApiState` (see `apply.py` and `pyetcd/v2`). The
code here is shared by all versions. The folders contain the parts from which `server.py` is built:

    requests/    proposals and reads that wait for Raft
    memory/      the memory limit, and the budgets for data and history
    cluster/     the members, and the rules for changing them
    startup/     the member's identity, the first election, catching up, and replacing a lost member
    leadership/  handovers, leader priorities, and the record of leader changes
    branches/    where a restored or forced cluster continues

The other modules propose changes of members (`member_changes`), define the commands (`commands`,
`declarations`, `used_feature`), expire keys (`cluster_clock`, `expiry`, `expiration_queue`), write
snapshots (`snapshots`, `snapshot_head`, `chunks`, `tables`), compare states (`consistency_check`),
count peer traffic (`traffic`) and tell whether the member can serve (`serving`, `lag_check`).
`peer_events`, `memory_guard`, `current_users` and `permission_changes` work on top of a running
server.

Start reading at `server.py`.
"""
