"""Runs one Raft server by connecting the consensus core to a disk, a network and a state machine.

- `driver` carries out the core's work in a safe order. Start reading here. It does no I/O itself,
  so the simulator runs the same code.
- `node` runs the driver in an asyncio event loop.
- `history_check` keeps a node from working with peers that have another history.

A node also uses `batching`, `disk_threads` and `ticker`. Its program can connect it to a transport
with `peer_events`, and ask `snapshot_policy` when to save a snapshot.

This package depends on `raft.consensus`, `raft.storage` and `raft.transport`.
"""
