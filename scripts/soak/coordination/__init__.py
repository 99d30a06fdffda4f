"""The coordination workload: locks, elections, leases and watches, as programs use them.

For each round, `workload` starts `clients` as a process. The clients write to the `Records` in
`checks`, which compares them with the history of the store.
"""
