"""Runs one Raft server by connecting the consensus core to a disk, a network and a state machine.

- `driver` carries out the core's work in a safe order. Start reading here. It does no I/O itself,
  so the simulator runs the same code.
- `node` runs the driver in an asyncio event loop.
- `server` is the high-level API: a node with its own storage and transport, whose `propose` returns
  the state machine's result.

The modules by topic:

    node         driver, node, batching, disk_threads, peer_events, snapshot_policy
    server       server, run, blocking, status, environment, real_time, urls, tls
    application  application, replicated_state
    proposals    proposals, window, parts
    membership   members, directories, force_new_cluster
    snapshots    server_snapshots, capture, backup
    upgrades     versions (of the application), releases (of this library)
    divergence   outcomes, consistency_check, state_check, state_digest, state_formats,
                 state_records

This package depends on `raft.consensus`, `raft.storage` and `raft.transport`.
"""
