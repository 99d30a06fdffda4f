"""Runs one Raft server by connecting the consensus core to a disk, a network and a state machine.

- `driver` carries out the core's work in a safe order. Start reading here. It does no I/O itself,
  so the simulator runs the same code.
- `node` runs the driver in an asyncio event loop.
- `server` is the high-level API: a node with its own storage and transport, whose `propose` returns
  the state machine's result.

A node also uses `batching`, `disk_threads` and `peer_events`. A server calls the program through
`application`, and `run` builds it from these folders:

    state/       the replicated state
    requests/    proposals that wait for their results
    membership/  the servers of the cluster, and the versions that they run
    snapshots/   snapshots and backups
    divergence/  comparisons of results and states across servers

This package depends on `raft.consensus`, `raft.storage` and `raft.transport`.
"""
