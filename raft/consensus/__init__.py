"""The Raft algorithm: elections, replication, commits, membership changes and reads.

Everything here is pure. A `Core` receives ticks, messages and proposals, and returns what to send,
write and apply. It uses no clock, files, sockets or threads, and receives its random generator as
an argument. `raft.runtime.driver` connects it to a disk, a network and a state machine.

Reading order:

1. `follower.py`, `candidate.py` and `leader.py` each handle the messages for one role.
2. `elections.py` implements the term and voting rules, and is the only place where roles change.
3. `core.py` decides what must be on disk before a message is sent, and when to apply an entry.
4. `log.py`, `replicator.py`, `progress.py`, `quorum.py`, `lag.py`, `linearizable_reads.py` and
   `leadership_transfer.py` are the building blocks that the roles use. `samples.py` describes a
   log's history, for comparison with other logs.
5. `invariants.py` lists the invariants, which the tests and the simulation check after each step.

For an introduction to the concepts, with commands that you can try, see raft/lab/learn-raft.md.

"Thesis" means Ongaro, "Consensus: Bridging Theory and Practice", Stanford 2014.
"""
