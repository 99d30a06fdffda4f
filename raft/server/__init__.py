"""`raft.Server`, the high-level API: a node with its own storage and transport.

Its `propose` returns the state machine's result. Begin with `server`, which calls the program
through `application`. `run` builds it from these folders:

    state/       the replicated state
    requests/    proposals that wait for their results
    membership/  the servers of the cluster, and the versions that they run
    snapshots/   snapshots and backups
    divergence/  comparisons of results and states across servers
"""
