"""Runs one Raft server by connecting the consensus core to a disk, a network and a state machine.

- `driver` carries out the core's work in a safe order. Start reading here. It does no I/O itself,
  so the simulator runs the same code.
- `node` runs the driver in an asyncio event loop.
- `server` is the high-level API: a node with its own storage and transport, whose `propose` returns
  the state machine's result.

This package depends on `raft.consensus`, `raft.storage` and `raft.transport`.
"""
