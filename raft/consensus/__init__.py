"""The Raft algorithm: elections, replication, commits, membership changes and reads.

Everything here is pure. A `Core` receives ticks, messages and proposals, and returns what to send,
write and apply. It uses no clock, files, sockets or threads, and receives its random generator as
an argument. `raft.runtime.driver` connects it to a disk, a network and a state machine.

Reading order:

1. `follower.py`, `candidate.py` and `leader.py` handle the messages of their role.
2. `elections.py` has the rules on terms and votes, and is the only place that changes the role.
3. `core.py` decides what to write before which message, and when to apply an entry.
4. `log.py`, `replicator.py`, `progress.py`, `quorum.py`, `lag.py`, `linearizable_reads.py` and
   `leadership_transfer.py` are the parts that the roles use.
5. `invariants.py` lists what is always true. The tests and the simulation check it after each step.

docs/learn-raft.md explains the ideas first, with commands to try them.

"Thesis" means Ongaro, "Consensus: Bridging Theory and Practice", Stanford 2014.
"""
